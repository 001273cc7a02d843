//! The rate of a batch job.

use std::time::Duration;

use proto::temporal::api::workflowservice::v1::StartBatchOperationRequest;

pub(crate) fn per_second(request: &StartBatchOperationRequest) -> f64 {
    match f64::from(request.max_operations_per_second) {
        requested if requested > 0.0 => requested.min(MAX_RPS),
        _ => DEFAULT_RPS,
    }
}

/// The pause after a number of operations. Saturates, because the caller may choose any positive rate.
pub(crate) fn pause_after(operations: usize, per_second: f64) -> Duration {
    Duration::try_from_secs_f64(operations as f64 / per_second).unwrap_or(Duration::MAX)
}

/// The default and the maximum rate of a job, in operations per second.
const DEFAULT_RPS: f64 = 500.0;
const MAX_RPS: f64 = 10_000.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_requested_rate_has_a_pause() {
        let pause = |max_operations_per_second| {
            let request = StartBatchOperationRequest { max_operations_per_second, ..Default::default() };
            pause_after(10, per_second(&request))
        };
        assert_eq!(pause(5.0), Duration::from_secs(2));
        assert_eq!(pause(1e-30), Duration::MAX);
        assert_eq!(pause(f32::INFINITY), pause_after(10, MAX_RPS));
        for unset in [0.0, -1.0, f32::NAN] {
            assert_eq!(pause(unset), pause_after(10, DEFAULT_RPS), "{unset}");
        }
    }
}
