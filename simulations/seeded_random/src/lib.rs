//! Makes the operating system deterministic on a seeded thread, by overriding `getrandom` and `clock_gettime`.
//!
//! The standard library takes the keys of its hash tables from `getrandom`, and tokio derives from those the order in
//! which it wakes the receivers of a `watch` and polls the branches of a `select!`. So a program that iterates over
//! hash tables, and whose tasks wait for the same event, behaves identically for the same seed.
//!
//! The clock is frozen on such a thread. Worlds have their own clock, but libraries still read the system's: h2 forgets
//! a stream a second after it was reset, which changes the order in which it notifies the other streams of a closed
//! connection. The speed of the machine would thus decide who calls first on the next connection. Linux only: elsewhere
//! a seed has no effect.

mod fork;

use std::cell::Cell;

pub use fork::{Child, Side, fork};

thread_local! {
    /// The state of this thread's generator. `None`: the system's randomness is used.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds this thread's randomness.
///
/// Existing tables keep their keys, and a thread generates keys only once, so call this first on a new thread.
pub fn pin(seed: u64) {
    STATE.set(Some(seed));
}

/// The next 8 bytes of this thread's sequence (SplitMix64; Steele, Lea and Flood, 2014), if it has one.
fn next_bytes() -> Option<[u8; 8]> {
    let state = STATE.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(Some(state));
    let once = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let twice = (once ^ (once >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some((twice ^ (twice >> 31)).to_le_bytes())
}

#[cfg(target_os = "linux")]
mod linux {
    use std::{ffi::c_void, slice};

    use libc::{c_int, c_uint, clockid_t, size_t, ssize_t, timespec};

    /// The time of every clock on a seeded thread: in January 2027.
    const FROZEN_TIME: timespec = timespec { tv_sec: 1_800_000_000, tv_nsec: 0 };

    /// Returns the time, as clock_gettime(2) does.
    ///
    /// # Safety
    ///
    /// `time` is valid for writing a `timespec`.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        if super::STATE.get().is_none() {
            // SAFETY: the caller's guarantees are those that the system call requires.
            return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int };
        }
        // SAFETY: guaranteed by the caller.
        unsafe { time.write(FROZEN_TIME) };
        0
    }

    /// Fill a buffer, as getrandom(2) does.
    ///
    /// # Safety
    ///
    /// The buffer has `length` bytes that may be written.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
        let Some(first) = super::next_bytes() else {
            // SAFETY: the caller's guarantees are those that the system call requires.
            return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as ssize_t };
        };
        if length > 0 {
            // SAFETY: guaranteed by the caller, and only plain bytes are written.
            let buffer = unsafe { slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
            let mut next = Some(first);
            for part in buffer.chunks_mut(8) {
                let bytes = next.take().or_else(super::next_bytes).unwrap_or_default();
                part.copy_from_slice(&bytes[..part.len()]);
            }
        }
        length as ssize_t
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{
        collections::HashMap,
        thread,
        time::{Duration, Instant},
    };

    use super::pin;

    /// The iteration order of a hash table on a new thread.
    fn order(seed: Option<u64>) -> Vec<u32> {
        let walk = move || {
            seed.into_iter().for_each(pin);
            let table: HashMap<u32, ()> = (0..100).map(|key| (key, ())).collect();
            table.into_keys().collect()
        };
        thread::spawn(walk).join().expect("the thread ended")
    }

    #[test]
    fn a_seed_decides_the_order_of_hash_tables() {
        assert_eq!(order(Some(7)), order(Some(7)));
        assert_ne!(order(Some(7)), order(Some(8)));
    }

    #[test]
    fn time_stands_still_where_there_is_a_seed() {
        let elapsed = |seed: Option<u64>| {
            let measure = move || {
                seed.into_iter().for_each(pin);
                let began = Instant::now();
                thread::sleep(Duration::from_millis(2));
                began.elapsed()
            };
            thread::spawn(measure).join().expect("the thread ended")
        };
        assert_eq!(elapsed(Some(7)), Duration::ZERO);
        assert!(Duration::from_millis(2) <= elapsed(None));
    }

    #[test]
    fn without_a_seed_the_system_decides() {
        assert_ne!(order(None), order(None));
    }
}
