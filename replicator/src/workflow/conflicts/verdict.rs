//! What a cluster has concluded about a run in a conflict between runs. `ndc/losers.rs` and `ndc/chains.rs` reach the verdict.

use crate::divergence::Suppression;

/// Whether a run has lost, and to what.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Verdict {
    /// The run is current, or may have preceded the current run.
    #[default]
    NotLost,
    /// The run has ended beside another run, or was closed differently in a cluster that has erased it. Its inputs are not
    /// reapplied, and the conflict report lists it.
    Superseded(Suppression),
    /// The inputs of the run's current branch are reapplied to the current run.
    Lost(Suppression),
    /// The run has lost because of another run of its chain, so it has lost even if it closes by itself.
    LostWithChain(Suppression),
}

impl Verdict {
    /// Whether the inputs of the run's current branch must be reapplied.
    #[must_use]
    pub fn is_lost(self) -> bool {
        matches!(self, Self::Lost(_) | Self::LostWithChain(_))
    }

    /// Whether the loss came from another run of the chain.
    #[must_use]
    pub fn is_lost_with_chain(self) -> bool {
        matches!(self, Self::LostWithChain(_))
    }

    /// What has superseded the run, or won over it.
    #[must_use]
    pub fn suppression(self) -> Option<Suppression> {
        match self {
            Self::NotLost => None,
            Self::Superseded(by) | Self::Lost(by) | Self::LostWithChain(by) => Some(by),
        }
    }

    /// The verdict after `by` has suppressed the run. A loss stays, and no loss begins.
    #[must_use]
    pub(crate) fn suppressed_by(self, by: Suppression) -> Self {
        match self {
            Self::NotLost | Self::Superseded(_) => Self::Superseded(by),
            Self::Lost(_) => Self::Lost(by),
            Self::LostWithChain(_) => Self::LostWithChain(by),
        }
    }

    /// The verdict once the run's chain no longer counts against the run.
    #[must_use]
    pub(crate) fn without_chain(self) -> Self {
        match self {
            Self::LostWithChain(winner) => Self::Lost(winner),
            other => other,
        }
    }
}
