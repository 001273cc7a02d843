//! The retry policy.
//!
//! | Failure | Retried | By |
//! | --- | --- | --- |
//! | The server has not begun the call: GOAWAY, REFUSED_STREAM, a connection that was closing | Any call, at once | The pool |
//! | The connection or the stream was reset | A read, at once | The pool |
//! | The same, or the server is unavailable, rate limiting or slow | An idempotent call, with backoff | [`with_retries`] |
//!
//! A forwarded call gets no backoff here, because its SDK has one, and the deadline.

use std::{error::Error, iter::successors, time::Duration};

use environment::Backoff;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};

/// Makes an idempotent call, and retries it with backoff.
///
/// # Errors
///
/// The error of the last attempt.
pub async fn with_retries<T, F>(call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    with_retries_for(0, call).await
}

/// Like [`with_retries`], for a call that needs the time to send this many bytes over a slow link.
///
/// # Errors
///
/// The error of the last attempt.
pub async fn with_retries_for<T, F>(bytes: usize, mut call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut attempts = Attempts::new(bytes);
    loop {
        let status = match timeout(attempts.timeout, call()).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => status,
            Err(_) => attempts.time_out(),
        };
        sleep(attempts.backoff(&status).ok_or(status)?).await;
    }
}

/// Whether a later attempt of an idempotent call may succeed.
#[must_use]
pub fn is_transient(status: &Status) -> bool {
    !retry_period(status).is_zero()
}

struct Attempts {
    timeout: Duration,
    backoff: Backoff,
    first_failure: Option<Instant>,
    /// The retry period of the last failure, and since when failures have had that one.
    series: Option<(Duration, Instant)>,
}

impl Attempts {
    fn new(bytes: usize) -> Self {
        let timeout = FIRST_TIMEOUT + Duration::from_secs((bytes / MIN_BYTES_PER_SECOND) as u64);
        Self { timeout, backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF), first_failure: None, series: None }
    }

    /// The response may be large, so the next attempt gets more time.
    fn time_out(&mut self) -> Status {
        let status = Status::deadline_exceeded(format!("no response within {} s", self.timeout.as_secs()));
        self.timeout *= 2;
        status
    }

    /// How long to wait before the next attempt; `None` if there is none.
    fn backoff(&mut self, status: &Status) -> Option<Duration> {
        let (now, period) = (Instant::now(), retry_period(status));
        self.series.take_if(|(known, _)| *known != period);
        let is_in_time = now < self.series.get_or_insert((period, now)).1 + period
            && now < *self.first_failure.get_or_insert(now) + OVERLOAD_PERIOD;
        is_in_time.then(|| self.backoff.next_delay())
    }
}

/// For how long calls that fail like this are retried.
fn retry_period(status: &Status) -> Duration {
    match status.code() {
        Code::ResourceExhausted if status.message().contains("larger than max") => Duration::ZERO,
        Code::ResourceExhausted | Code::DeadlineExceeded => OVERLOAD_PERIOD,
        Code::Unavailable | Code::Cancelled => OUTAGE_PERIOD,
        // Only an error of the transport has a source.
        _ if status.source().is_some() => OUTAGE_PERIOD,
        // A response that a proxy has cut off looks like a fault of the server.
        Code::Internal | Code::Unknown => Duration::from_secs(1),
        _ => Duration::ZERO,
    }
}

/// Whether a request that got no response may be sent again at once.
pub(crate) fn may_resend(error: &(dyn Error + 'static), is_read: bool) -> bool {
    successors(Some(error), |&error| error.source()).any(|cause| {
        if let Some(http2) = cause.downcast_ref::<h2::Error>() {
            // A graceful GOAWAY fails only the streams beyond the last one that the server has accepted.
            let not_begun = if http2.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
            return http2.is_remote() && http2.reason() == Some(not_begun);
        }
        cause.downcast_ref::<hyper::Error>().is_some_and(|it| it.is_canceled() || is_read && !it.is_timeout())
    })
}

const FIRST_TIMEOUT: Duration = Duration::from_secs(30);
/// A sixteenth of a link of 4 Mbit/s, because calls share it.
const MIN_BYTES_PER_SECOND: usize = 32 << 10;
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Outlasts the restart of a proxy or a frontend.
const OUTAGE_PERIOD: Duration = Duration::from_secs(15);
const OVERLOAD_PERIOD: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use std::{cell::Cell, io};

    use super::*;

    /// The number of attempts of a call that fails `times` times, and whether it has succeeded.
    async fn attempts(times: u32, status: Status) -> (u32, bool) {
        let count = Cell::new(0);
        let call = || async {
            if count.replace(count.get() + 1) < times { Err(status.clone()) } else { Ok(Response::new(())) }
        };
        let is_ok = with_retries(call).await.is_ok();
        (count.get(), is_ok)
    }

    #[tokio::test(start_paused = true)]
    async fn transient_failures_are_retried_for_a_bounded_time() {
        let reset = Status::from_error(io::Error::from(io::ErrorKind::ConnectionReset).into());
        assert_eq!(attempts(10, reset).await, (11, true));
        assert_eq!(attempts(50, Status::resource_exhausted("rate limit exceeded")).await, (51, true));
        assert_eq!(attempts(u32::MAX, Status::unavailable("down")).await, (13, false));
        assert_eq!(attempts(1, Status::not_found("no such run")).await, (1, false));
        assert_eq!(attempts(1, Status::resource_exhausted("received message larger than max")).await, (1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_gets_more_time() {
        let taking = |seconds| {
            move || async move {
                sleep(Duration::from_secs(seconds)).await;
                Ok(Response::new(()))
            }
        };
        with_retries(taking(100)).await.unwrap();
        assert_eq!(with_retries(taking(1000)).await.unwrap_err().message(), "no response within 120 s");
        with_retries_for(50 << 20, taking(1000)).await.unwrap();
    }
}
