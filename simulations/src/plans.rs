//! Everything that a seed generates before its worlds run. A saved file keeps its meaning when the generator changes.

use serde::{Deserialize, Serialize};

use crate::{plan::Plan, quorum, swarm, written};

/// The plan of a world and its optional additions. The file format is that of a [`Plan`] with up to two more fields.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Plans {
    /// The world of the shards.
    #[serde(flatten)]
    pub world: Plan,
    /// The world of a quorum, which runs afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<quorum::Plan>,
    /// Why the plan is in the corpus.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl Plans {
    /// Generates the plans of a seed.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        Self { quorum: swarm::quorum(seed).map(quorum::Plan::generate), ..swarm::plan(seed).into() }
    }

    /// Parses the output of [`written::write`].
    ///
    /// # Errors
    ///
    /// Says what is wrong with the text, or which of its references is invalid.
    pub fn read(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Additions {
            quorum: Option<quorum::Plan>,
            note: Option<String>,
        }
        let world = written::read(text)?;
        let Additions { quorum, note } = serde_json::from_str(text).map_err(|error| error.to_string())?;
        quorum.iter().try_for_each(quorum::Plan::check)?;
        Ok(Self { world, quorum, note })
    }
}

impl From<Plan> for Plans {
    fn from(world: Plan) -> Self {
        Self { world, quorum: None, note: None }
    }
}
