//! A canary failover, in words.

use proto::meridian::shares::v1::{Canary, CanaryState};

/// Whether the canary is moving, observing or handing back.
pub fn is_in_progress(canary: &Canary) -> bool {
    canary.state() <= CanaryState::HandingBack
}

/// How far the canary has come, such as `from a to b: running, step 2 of 3 (50 %)`.
pub fn summary(canary: &Canary) -> String {
    let (to, steps) = canary.request.as_ref().map_or(("", &[][..]), |it| (&it.to_cluster, &it.steps));
    let state = match (canary.state(), steps.get(canary.steps.len())) {
        (CanaryState::Unspecified, Some(percent)) => {
            format!("running, step {} of {} ({percent} %)", canary.steps.len() + 1, steps.len())
        }
        (CanaryState::Unspecified, None) => "running".into(),
        (CanaryState::HandingBack, _) => "handing back".into(),
        (CanaryState::HandedBack, _) => "handed back".into(),
        (CanaryState::Superseded, _) => "superseded".into(),
        (CanaryState::Passed, _) => "passed".into(),
    };
    let because = if canary.reason.is_empty() { "" } else { ", because " };
    format!("from {} to {to}: {state}{because}{}", canary.from_cluster, canary.reason)
}
