//! Allocates unused ports. Several test binaries run concurrently, and a server takes a moment to start, so a free port
//! may already be reserved for another test. Every test that starts Meridian must get its ports here.
//!
//! | Ports from | Used by |
//! | --- | --- |
//! | 10,000 | [`free_port`] |
//! | 30,100 | Cassandra, OpenSearch and S3 (`tests/scratch_servers`), and the Python suites (`tests/harness`) |
//! | 32,768 | The system, for binds to port 0 |

pub mod proxy;

use std::{
    fs::{self, File},
    net::TcpListener,
    path::Path,
    process,
    sync::{Arc, LazyLock, Mutex, PoisonError, Weak},
};

/// The number of ports in one cluster's block.
const HUNDRED: u16 = 100;
/// The number of parts that the blocks are divided into. Each process takes one part.
const PARTS: u16 = 4;
const HUNDREDS: u16 = 200 / PARTS;
const FIRST: u16 = 10_000;

/// The first port of this process, and the file lock that reserves its part.
static PART: LazyLock<(u16, Option<File>)> = LazyLock::new(|| {
    let taken = (0..PARTS).find_map(|part| {
        let lock = lock_file(&format!("ports-{part}"));
        lock.try_lock().is_ok().then_some((part, Some(lock)))
    });
    let (part, lock) = taken.unwrap_or((u16::try_from(process::id() % u32::from(PARTS)).expect("small"), None));
    (FIRST + part * HUNDREDS * HUNDRED, lock)
});

fn lock_file(name: &str) -> File {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.provision");
    fs::create_dir_all(&folder).expect("create tests/.provision");
    File::create(folder.join(name)).expect("create a lock")
}

/// Until the result is dropped, no test adds or removes a network interface. A browser aborts its requests when that
/// happens.
///
/// # Panics
///
/// If the lock cannot be taken.
#[must_use]
pub fn keep_interfaces() -> File {
    let lock = lock_file("interfaces");
    lock.lock_shared().expect("take the lock");
    lock
}

/// Until the result is dropped, the caller may add and remove network interfaces.
///
/// # Panics
///
/// If the lock cannot be taken.
#[must_use]
pub fn change_interfaces() -> File {
    let lock = lock_file("interfaces");
    lock.lock().expect("take the lock");
    lock
}

/// Returns the first port of `clusters` consecutive blocks of 100 free ports. They stay reserved while the calling
/// thread lives.
///
/// # Panics
///
/// If there are not enough free ports.
#[must_use]
pub fn free_port(clusters: u16) -> u16 {
    static HOLDERS: LazyLock<Mutex<Holders>> = LazyLock::new(|| Mutex::new(Holders::new()));
    thread_local!(static THREAD: Arc<()> = Arc::default());
    let first = |place| PART.0 + place * HUNDRED;
    let is_free = |place| (first(place)..first(place + 1)).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
    let place = THREAD.with(|it| HOLDERS.lock().unwrap_or_else(PoisonError::into_inner).give(clusters, it, is_free));
    first(place.expect("no free ports"))
}

/// The holder of each of this process's blocks. Blocks are allocated round-robin.
struct Holders {
    next: u16,
    all: Vec<Weak<()>>,
}

impl Holders {
    fn new() -> Self {
        Self { next: 0, all: (0..HUNDREDS).map(|_| Weak::new()).collect() }
    }

    /// Allocates `count` consecutive blocks and returns the index of the first.
    fn give(&mut self, count: u16, to: &Arc<()>, is_free: impl Fn(u16) -> bool) -> Option<u16> {
        let is_unheld = |place: u16| self.all[usize::from(place)].upgrade().is_none_or(|it| Arc::ptr_eq(&it, to));
        let fits = |first: &u16| {
            first + count <= HUNDREDS && (*first..first + count).all(|place| is_unheld(place) && is_free(place))
        };
        let first = (self.next..HUNDREDS).chain(0..self.next).find(fits)?;
        self.next = first + count;
        self.all[first.into()..self.next.into()].fill(Arc::downgrade(to));
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_nobody_listens_on_stay_with_their_test_until_it_ends() {
        let (mut holders, slow, busy) = (Holders::new(), Arc::default(), Arc::default());
        assert_eq!(holders.give(5, &slow, |_| true), Some(0));
        let mut lowest = || (0..HUNDREDS).filter_map(|_| holders.give(4, &busy, |_| true)).min();
        assert_eq!(lowest(), Some(5));
        drop(slow);
        assert_eq!(lowest(), Some(0));
    }

    #[test]
    fn ports_in_use_are_skipped() {
        let (mut holders, test) = (Holders::new(), Arc::default());
        assert_eq!(holders.give(2, &test, |place| place != 1), Some(2));
        assert_eq!(holders.give(1, &test, |_| false), None);
    }
}
