//! Follows a graceful failover to its end.

use std::{fmt, pin::Pin};

use futures_util::{Stream, StreamExt};
use proto::meridian::failover::v1::{HandoverEnded, HandoverProgress, HandoverResult, handover_progress::Stage};
use tonic::{Status, metadata::MetadataValue};

/// A handover that a server has begun. The handover goes on if this is dropped.
pub struct Handover {
    progress: Pin<Box<dyn Stream<Item = Result<HandoverProgress, Status>> + Send>>,
    stage: Option<Stage>,
}

/// Why a handover does not count as a success.
#[derive(Debug)]
pub enum NotMoved {
    /// The handover has ended, and the workflows are not active in its target.
    Ended(Box<HandoverEnded>),
    /// The progress broke off for this reason. The handover may still succeed.
    Unknown(String),
}

impl Handover {
    /// Follows the response of a call of `HandOver`.
    pub fn new(progress: impl Stream<Item = Result<HandoverProgress, Status>> + Send + 'static) -> Self {
        Self { progress: Box::pin(progress), stage: None }
    }

    /// The latest stage that [`Self::end`] has seen.
    #[must_use]
    pub fn stage(&self) -> Option<&Stage> {
        self.stage.as_ref()
    }

    /// Waits until the workflows have moved. The future may be dropped, and the method called again.
    ///
    /// # Errors
    ///
    /// They have not moved, or that is unknown.
    pub async fn end(&mut self) -> Result<HandoverEnded, NotMoved> {
        self.end_observed(|_| {}).await
    }

    /// Like [`Self::end`], and shows each stage before the end to `observe`.
    ///
    /// # Errors
    ///
    /// As [`Self::end`].
    pub async fn end_observed(&mut self, mut observe: impl FnMut(&Stage)) -> Result<HandoverEnded, NotMoved> {
        while let Some(progress) = self.progress.next().await {
            match progress.map_err(|status| NotMoved::Unknown(status.message().into()))?.stage {
                Some(Stage::Ended(ended)) if ended.result() == HandoverResult::Moved => return Ok(ended),
                Some(Stage::Ended(ended)) => return Err(NotMoved::Ended(Box::new(ended))),
                Some(stage) => observe(self.stage.insert(stage)),
                // A later release has more stages.
                None => {}
            }
        }
        Err(NotMoved::Unknown("the server closed the progress stream".into()))
    }
}

impl fmt::Display for NotMoved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended(ended) => f.write_str(&ended.reason),
            Self::Unknown(why) => write!(f, "the outcome of the handover is unknown: {why}"),
        }
    }
}

/// The refusal of a handover while another handover of the namespace is under way.
#[must_use]
pub fn already_handing_over(namespace: &str) -> Status {
    let mut status = Status::failed_precondition(format!("namespace {namespace} is already being handed over"));
    status.metadata_mut().insert(IN_PROGRESS_HEADER, MetadataValue::from_static("true"));
    status
}

/// Whether an error is [`already_handing_over`]. The other handover ends by itself, so the request may be repeated.
#[must_use]
pub fn is_already_handing_over(status: &Status) -> bool {
    status.metadata().contains_key(IN_PROGRESS_HEADER)
}

const IN_PROGRESS_HEADER: &str = "meridian-handover-in-progress";

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn only_a_move_to_the_target_is_a_success() {
        let mut seen = 0;
        let mut moved = handover([Ok(Stage::Draining(Default::default())), Ok(ended(HandoverResult::Moved))]);
        assert!(moved.end_observed(|_| seen += 1).await.is_ok());
        assert_eq!(seen, 1);
        let kept = handover([Ok(ended(HandoverResult::Kept))]).end().await.unwrap_err();
        assert_eq!(kept.to_string(), "the reason");
    }

    #[tokio::test]
    async fn progress_that_breaks_off_leaves_the_outcome_unknown() {
        let switching = || Ok(Stage::Switching(Default::default()));
        assert!(matches!(handover([switching()]).end().await, Err(NotMoved::Unknown(_))));
        let mut broken = handover([switching(), Err(Status::unavailable("gone"))]);
        assert_eq!(broken.end().await.unwrap_err().to_string(), "the outcome of the handover is unknown: gone");
        assert!(matches!(broken.stage(), Some(Stage::Switching(_))));
    }

    #[test]
    fn a_handover_in_progress_is_recognised_by_its_header() {
        assert!(is_already_handing_over(&already_handing_over("shop")));
        assert!(!is_already_handing_over(&Status::failed_precondition("namespace shop is already being handed over")));
    }

    fn handover<const N: usize>(stages: [Result<Stage, Status>; N]) -> Handover {
        Handover::new(stream::iter(stages.map(|stage| stage.map(|stage| HandoverProgress { stage: Some(stage) }))))
    }

    fn ended(result: HandoverResult) -> Stage {
        Stage::Ended(HandoverEnded { result: result.into(), reason: "the reason".into(), ..Default::default() })
    }
}
