//! The reapplication outcomes of the inputs on a run's losing branches. Only the cluster that decided an outcome stores
//! it.

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1 as wire;

use crate::{
    divergence::{InputOutcome, InputResolution, Origin},
    io::ItemKind,
    time::Timestamp,
    workflow::{
        MutableState,
        state::{
            encoding::{self, MalformedRun},
            items::{DigestPolicy, ItemCollection},
            table::{Item, Table},
        },
    },
};

/// Whether the run or any of its branches lost, so that operators should be able to find it.
#[must_use]
pub fn has_diverged(state: &MutableState) -> bool {
    let has_one_branch = state.histories.all().len() == 1;
    !has_one_branch || state.local.verdict.suppression().is_some() || state.execution.is_zombie()
}

impl MutableState {
    /// Record the outcome of an input on a losing branch of this run. Beyond `MAX_INPUT_OUTCOMES`, only discarded
    /// inputs are recorded, because the winner shows the others. The limit on a run's events bounds their number.
    pub fn record_input_outcome(&mut self, origin: Origin, resolution: InputResolution) {
        let outcomes = &mut self.local.input_outcomes;
        let is_in_winner = matches!(resolution.outcome, InputOutcome::Reapplied | InputOutcome::Known);
        if !is_in_winner || outcomes.len() < MAX_INPUT_OUTCOMES || outcomes.get(&origin).is_some() {
            outcomes.insert(origin, resolution);
        }
    }
}

impl ItemCollection for Table<Origin, InputResolution> {
    type Key = Origin;
    type Item = InputResolution;

    const ITEM_KIND: ItemKind = ItemKind::InputOutcome;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Never;

    fn table(&self) -> &Self {
        self
    }

    fn table_mut(&mut self) -> &mut Self {
        self
    }

    fn encode_key(origin: &Origin) -> Bytes {
        Bytes::copy_from_slice(&origin.to_bytes())
    }

    fn encode(resolution: &InputResolution) -> Bytes {
        let into = resolution.into.map_or_else(Bytes::new, |run| Bytes::copy_from_slice(run.as_bytes()));
        wire::Fate { fate: resolution.outcome as i32, into }.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(Origin, InputResolution), MalformedRun> {
        let origin = Origin::from_bytes(key).ok_or(MalformedRun("origin"))?;
        let value = wire::Fate::decode(value).map_err(|_| MalformedRun("fate"))?;
        let into = match &value.into[..] {
            [] => None,
            bytes => Some(encoding::run_id(bytes).ok_or(MalformedRun("fate"))?),
        };
        let outcome = InputOutcome::from_number(value.fate).ok_or(MalformedRun("fate"))?;
        Ok((origin, InputResolution { outcome, into }))
    }
}

impl Item<Origin> for InputResolution {
    fn digest(&self, _: &Origin) -> u64 {
        0
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn estimated_size(&self, _: &Origin) -> usize {
        0
    }
}

/// Number of input outcomes per run beyond which only discarded inputs are recorded.
const MAX_INPUT_OUTCOMES: usize = 500;
