//! Admission control in front of a model of a server, on a paused clock.

use futures_util::{FutureExt as _, future::join_all};
use tokio::{
    join,
    time::{sleep, sleep_until},
};

use super::*;

const NOISY: NamespaceId = NamespaceId(uuid::Uuid::from_u128(1));
const QUIET: NamespaceId = NamespaceId(uuid::Uuid::from_u128(2));

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Serves one write each millisecond.
struct Server(Mutex<Instant>);

impl Server {
    fn new() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    /// When the write is done.
    fn enqueue(&self) -> Instant {
        let mut busy = self.0.lock().unwrap();
        *busy = Instant::now().max(*busy) + millis(1);
        *busy
    }
}

/// Offers calls at a fixed rate for ten seconds. Returns, for the last five, whether each succeeded and how long it took.
async fn offer(
    admission: &Admission,
    namespace: NamespaceId,
    per_second: u64,
    replica: Option<&str>,
    write: impl Fn() -> Instant,
) -> Vec<(bool, Duration)> {
    let (start, write) = (Instant::now(), &write);
    let calls = (0..10 * per_second).map(|number| async move {
        sleep_until(start + millis(number * 1_000 / per_second)).await;
        let arrived = Instant::now();
        let Ok(_permit) = admission.admit(namespace, Priority::Start, 0).await else {
            return (false, arrived.elapsed());
        };
        let began = Instant::now();
        sleep_until(write()).await;
        let took = arrived.elapsed();
        sleep(admission.record_write(began, replica.map(Into::into))).await;
        (true, took)
    });
    tokio::task::unconstrained(join_all(calls)).await.split_off(5 * per_second as usize)
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_shed_at_once_and_delays_a_quiet_namespace_little() {
    let (admission, server) = (Admission::with_limit(MAX_SLOTS), Server::new());
    let write = || server.enqueue();
    let (noisy, quiet) = join!(offer(&admission, NOISY, 5_000, None, write), offer(&admission, QUIET, 10, None, write));
    assert!(quiet.iter().all(|(is_served, took)| *is_served && *took < millis(250)), "{quiet:?}");
    assert!(noisy.iter().all(|(is_served, took)| *is_served || took.is_zero()));
    assert!(4_000 < noisy.iter().filter(|(is_served, _)| *is_served).count());
    assert_eq!((admission.stats().waiting, { admission.lock().queue.held() }), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn distance_is_not_taken_for_overload() {
    let admission = Admission::with_limit(MAX_SLOTS);
    let calls = offer(&admission, NOISY, 2_000, Some("b"), || Instant::now() + millis(200)).await;
    assert!(calls.iter().all(|call| *call == (true, millis(200))));
    assert_eq!(admission.stats().shed, 0);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_moved_away_gets_a_new_baseline() {
    let admission = Admission::with_limit(MAX_SLOTS);
    offer(&admission, NOISY, 1_000, None, || Instant::now() + millis(2)).await;
    let calls = offer(&admission, NOISY, 1_000, None, || Instant::now() + millis(80)).await;
    assert!(calls.iter().all(|(is_served, _)| *is_served));
}

#[tokio::test(start_paused = true)]
async fn an_asynchronous_flood_does_not_make_a_slow_replica_late() {
    let (admission, replica) = (Admission::with_limit(MAX_SLOTS), Server::new());
    let unconfirmed = || replica.enqueue().min(Instant::now()) + millis(2);
    let (_, quiet) = join!(
        offer(&admission, NOISY, 3_000, None, unconfirmed),
        offer(&admission, QUIET, 20, Some("b"), || replica.enqueue())
    );
    assert!(quiet.iter().all(|(is_served, took)| *is_served && *took < millis(1_500)), "{quiet:?}");
}

#[tokio::test(start_paused = true)]
async fn finishing_goes_before_signals_and_those_before_starts() {
    let (admission, order) = (Admission::with_limit(1), Mutex::new(Vec::new()));
    let call = async |priority| {
        let _permit = admission.admit(NOISY, priority, 0).await.unwrap();
        order.lock().unwrap().push(priority);
        sleep(millis(1)).await;
    };
    join_all([Priority::Start, Priority::Start, Priority::Normal, Priority::Finish].map(call)).await;
    assert_eq!(order.lock().unwrap()[1..], [Priority::Finish, Priority::Normal, Priority::Start]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_namespace_blocks_only_itself() {
    let admission = Admission::with_limit(4);
    let _stalled = admission.admit(NOISY, Priority::Finish, 1 << 20).await;
    assert!(admission.admit(NOISY, Priority::Finish, 0).now_or_never().is_none());
    assert_eq!(admission.stats().waiting, 0, "the caller has gone");
    assert!(admission.admit(QUIET, Priority::Start, 0).now_or_never().is_some_and(|it| it.is_ok()));
    assert_eq!(admission.admit(NOISY, Priority::Start, 0).await.err(), Some(overloaded(admission.stats().limit)));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_tasks_stops_the_starts_of_a_heavy_namespace_only_under_overload() {
    let admission = Admission::with_limit(MAX_SLOTS);
    let _held =
        (admission.admit(NOISY, Priority::Finish, 1 << 20).await, admission.admit(QUIET, Priority::Finish, 0).await);
    let is_shed = |namespace| {
        admission.record_task(namespace, millis(2_000));
        matches!(admission.admit(namespace, Priority::Start, 0).now_or_never(), Some(Err(_)))
    };
    assert_eq!([NOISY, QUIET].map(is_shed), [false, false]);
    let began = Instant::now();
    sleep(millis(1_000)).await;
    admission.record_write(began, None);
    assert_eq!([NOISY, QUIET].map(is_shed), [true, false]);
}
