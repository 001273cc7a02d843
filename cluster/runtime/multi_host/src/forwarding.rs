//! Routes a call to the process that drives a namespace's handovers: to the active cluster, and there to one host.
//!
//! Processes learn of a failover, or of a change of membership, one after the other. So a call makes each of the two
//! hops at most once. A receiver that disagrees with the sender rejects the call as misrouted, and the process that the
//! caller is connected to retries it.

use std::time::Duration;

use tokio::time::sleep;
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
};

/// The hops that a call has made.
#[derive(Clone, Copy, Default)]
pub struct Hops {
    /// Another cluster has forwarded it.
    pub from_peer: bool,
    /// Another host of this cluster has forwarded it.
    pub from_host: bool,
}

impl Hops {
    /// Reads the hops from a call's headers.
    pub fn of(headers: &MetadataMap) -> Self {
        Self { from_peer: headers.contains_key(FORWARDED_HEADER), from_host: headers.contains_key(FROM_HOST_HEADER) }
    }

    /// Whether the caller is connected to this process.
    pub fn is_first(self) -> bool {
        !self.from_peer && !self.from_host
    }

    /// The request for another host of this cluster.
    pub fn to_host<T>(self, message: T) -> Request<T> {
        let mut request = if self.from_peer { forwarded(message) } else { Request::new(message) };
        request.metadata_mut().insert(FROM_HOST_HEADER, MetadataValue::from_static("true"));
        request
    }

    /// Retries a misrouted call with backoff, if the caller is connected to this process.
    pub async fn retry_misrouted<T, F>(self, attempt: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut backoff = (0..MAX_RETRIES).map(|retry| FIRST_BACKOFF * (1 << retry)).filter(|_| self.is_first());
        loop {
            let status = match attempt().await {
                Err(status) if is_misrouted(&status) => status,
                result => return result,
            };
            sleep(backoff.next().ok_or(status)?).await;
        }
    }
}

/// Marks a request as forwarded to another cluster, which never forwards it to a third.
pub fn forwarded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FORWARDED_HEADER, MetadataValue::from_static("true"));
    request
}

/// The rejection of a call that has reached the wrong process. The call has had no effect.
pub fn misrouted(reason: &str) -> Status {
    let mut status = Status::unavailable(format!("{reason}, try again"));
    status.metadata_mut().insert(MISROUTED_HEADER, MetadataValue::from_static("true"));
    status
}

/// Whether a call has reached a process that does not drive the namespace's handovers.
pub fn is_misrouted(status: &Status) -> bool {
    status.metadata().contains_key(MISROUTED_HEADER)
}

/// The metadata key that marks a request from another cluster.
pub const FORWARDED_HEADER: &str = "meridian-passed-on";
const FROM_HOST_HEADER: &str = "meridian-from-host";
const MISROUTED_HEADER: &str = "meridian-misrouted";

const FIRST_BACKOFF: Duration = Duration::from_millis(20);
/// The backoff doubles, so the retries take about five seconds in all.
const MAX_RETRIES: u32 = 8;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The number of attempts and the result of a call that fails a number of times.
    async fn call(request: &Request<()>, failures: u32, error: &Status) -> (u32, Result<(), String>) {
        let attempts = Cell::new(0);
        let attempt = || async {
            attempts.set(attempts.get() + 1);
            if attempts.get() <= failures { Err(error.clone()) } else { Ok(()) }
        };
        let result = Hops::of(request.metadata()).retry_misrouted(attempt).await;
        (attempts.get(), result.map_err(|status| status.message().to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_process_retries_and_only_a_misrouted_call() {
        let (direct, moved) = (Request::new(()), misrouted("moved"));
        let rejected = Err("moved, try again".to_owned());
        assert_eq!(call(&direct, 3, &moved).await, (4, Ok(())));
        assert_eq!(call(&direct, u32::MAX, &moved).await, (MAX_RETRIES + 1, rejected.clone()));
        assert_eq!(call(&direct, 3, &Status::unavailable("down")).await, (1, Err("down".to_owned())));
        assert_eq!(call(&forwarded(()), 3, &moved).await, (1, rejected.clone()));
        assert_eq!(call(&Hops::of(direct.metadata()).to_host(()), 3, &moved).await, (1, rejected));
    }

    #[test]
    fn a_hop_between_hosts_keeps_whether_the_call_came_from_a_peer() {
        for (request, from_peer) in [(Request::new(()), false), (forwarded(()), true)] {
            let hops = Hops::of(Hops::of(request.metadata()).to_host(()).metadata());
            assert_eq!((hops.from_peer, hops.from_host), (from_peer, true));
        }
    }
}
