//! The reapplication outcomes of the inputs on a run's losing branches. Only the cluster that decided an outcome stores
//! it.

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1 as wire;

use crate::{
    divergence::{Fate, Origin, Outcome},
    io::ItemKind,
    time::Timestamp,
    workflow::{
        MutableState,
        state::{
            encoding::{self, MalformedRun},
            items::{Compared, Kind},
            table::{Item, Table},
        },
    },
};

/// Whether the run or any of its branches lost, so that operators should be able to find it.
#[must_use]
pub fn has_diverged(state: &MutableState) -> bool {
    let is_alone = state.histories.all().len() == 1;
    !is_alone || state.local.gave_way.is_some() || state.execution.is_zombie()
}

impl MutableState {
    /// Record the outcome of an input on a losing branch of this run. Only the first `MAX_FATES` inputs are recorded.
    pub fn note_fate(&mut self, origin: Origin, outcome: Outcome) {
        let fates = &mut self.local.fates;
        if fates.len() < MAX_FATES || fates.get(&origin).is_some() {
            fates.insert(origin, outcome);
        }
    }
}

impl Kind for Table<Origin, Outcome> {
    type Key = Origin;
    type Item = Outcome;

    const ROWS: ItemKind = ItemKind::Fate;
    const COMPARED: Compared = Compared::Never;

    fn of(state: &MutableState) -> &Self {
        &state.local.fates
    }

    fn table(&self) -> &Self {
        self
    }

    fn table_mut(&mut self) -> &mut Self {
        self
    }

    fn key(origin: &Origin) -> Bytes {
        Bytes::copy_from_slice(&origin.to_bytes())
    }

    fn encode(outcome: &Outcome) -> Bytes {
        let into = outcome.into.map_or_else(Bytes::new, |run| Bytes::copy_from_slice(run.as_bytes()));
        wire::Fate { fate: outcome.fate as i32, into }.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(Origin, Outcome), MalformedRun> {
        let origin = Origin::from_bytes(key).ok_or(MalformedRun("origin"))?;
        let value = wire::Fate::decode(value).map_err(|_| MalformedRun("fate"))?;
        let into = match &value.into[..] {
            [] => None,
            bytes => Some(encoding::run_id(bytes).ok_or(MalformedRun("fate"))?),
        };
        let fate = Fate::from_number(value.fate).ok_or(MalformedRun("fate"))?;
        Ok((origin, Outcome { fate, into }))
    }
}

impl Item<Origin> for Outcome {
    fn digest(&self, _: &Origin) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn weight(&self, _: &Origin) -> usize {
        0
    }
}

/// Maximum number of input outcomes stored per run.
const MAX_FATES: usize = 500;
