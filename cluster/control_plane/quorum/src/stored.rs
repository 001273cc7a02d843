//! A member's persistent state: one record, written as a whole.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message as _;
use proto::meridian::quorum::v1 as wire;
use replicator_types::{ids::NamespaceId, version::FailoverVersion};

use crate::{
    decisions::Decisions,
    entry::{decisions, entries_out, entry_in, members, snapshot, snapshot_in, snapshot_out},
    lease_state::StepDown,
    log::Log,
    peer::{Group, MemberId},
    wire::{Malformed, namespace_bytes, namespace_of},
};

/// A member's stored state.
pub(crate) struct Stored {
    pub(crate) id: MemberId,
    /// The store incarnation in which the state was written.
    pub(crate) store_incarnation: u64,
    pub(crate) group: Group,
    pub(crate) log: Log,
    /// Namespaces for which the cluster has stepped down.
    pub(crate) stepped_down: BTreeMap<NamespaceId, StepDown>,
    /// Namespaces that an operator made active in the cluster without the quorum, with their failover versions.
    pub(crate) forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// In a multi-host cluster: the log index that every host has applied.
    pub(crate) settled_index: u64,
}

impl Stored {
    /// The empty state.
    pub(crate) fn new(id: MemberId, store_incarnation: u64) -> Self {
        Self {
            id,
            store_incarnation,
            group: Group::default(),
            log: Log::default(),
            stepped_down: BTreeMap::new(),
            forced: BTreeMap::new(),
            settled_index: 0,
        }
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let stored = wire::Stored::decode(bytes).map_err(|_| Malformed("the stored state of the quorum's member"))?;
        let applied = stored.applied.as_ref().ok_or(Malformed("applied"))?;
        let mut log = Log::default();
        (log.hard.term, log.hard.vote, log.hard.commit) = (stored.term, stored.vote, stored.commit);
        log.base = (stored.base_index, stored.base_term);
        log.entries = stored.entries.iter().map(entry_in).collect::<Result<_, _>>()?;
        log.applied = (applied.index, applied.term);
        log.members = members(&applied.voters, &applied.learners);
        log.decisions = Arc::new(decisions(&snapshot_in(applied)?));
        log.membership = log.decisions.index;
        if stored.id == 0 || log.last() < stored.commit || log.applied.0 < log.base.0 {
            return Err(Malformed("the stored state of the quorum's member"));
        }
        let stepped_down = stored.yielded.iter().map(StepDown::from_wire);
        let stepped_down = stepped_down.collect::<Result<_, _>>()?;
        let forced = stored.forced.iter();
        let forced = forced.map(|one| Ok((namespace_of(&one.namespace_id)?, FailoverVersion(one.failover_version))));
        let forced = forced.collect::<Result<_, _>>()?;
        Ok(Self {
            id: MemberId(stored.id),
            store_incarnation: stored.life,
            group: Group { generation: stored.generation, id: stored.group },
            log,
            stepped_down,
            forced,
            settled_index: stored.settled_index,
        })
    }
}

/// Whether the member that stored this state belonged to a group.
#[must_use]
pub fn belonged_to_group(stored: &[u8]) -> bool {
    Stored::read(stored).is_ok_and(|stored| stored.group.id != 0)
}

/// What replaces a state that cannot be read, once the store is due for a new incarnation. It is the state of a backup from before the
/// quorum, so the cluster asks its peers whether it is a member, and a witness is admitted anew.
#[must_use]
pub fn forgotten_state() -> Vec<u8> {
    // No store has this incarnation, so the member discards the state, and with it the id.
    let store_incarnation = 0;
    write(MemberId(1), store_incarnation, Group::default(), &Log::default(), std::iter::empty(), &BTreeMap::new())
        .encode_to_vec()
}

/// What a member's stored state says about the log.
#[derive(Clone, Debug)]
pub struct StoredLog {
    /// The member.
    pub member: MemberId,
    /// Its group.
    pub group: Group,
    /// The index of its last entry, which may not be committed.
    pub last_index: u64,
    /// The voters, according to the applied entries.
    pub voters: Vec<MemberId>,
    /// The result of the applied entries.
    pub decisions: Arc<Decisions>,
}

impl StoredLog {
    /// Reads a member's stored state.
    ///
    /// # Errors
    ///
    /// If the state is malformed.
    pub fn read(stored: &[u8]) -> Result<Self, Malformed> {
        let Stored { id: member, group, log, .. } = Stored::read(stored)?;
        let voters = log.members.voters.iter().copied().map(MemberId).collect();
        Ok(Self { member, group, last_index: log.last(), voters, decisions: log.decisions })
    }
}

/// The message form of what every member stores.
pub(crate) fn write(
    id: MemberId,
    store_incarnation: u64,
    group: Group,
    log: &Log,
    stepped_down: impl Iterator<Item = (NamespaceId, StepDown)>,
    forced: &BTreeMap<NamespaceId, FailoverVersion>,
) -> wire::Stored {
    let taken = |(namespace, version): (&NamespaceId, &FailoverVersion)| wire::Accept {
        namespace_id: namespace_bytes(*namespace),
        failover_version: version.0,
        ..wire::Accept::default()
    };
    let (index, term) = log.applied;
    let applied = snapshot(&log.decisions, index, term, &log.members);
    wire::Stored {
        id: id.0,
        life: store_incarnation,
        group: group.id,
        generation: group.generation,
        term: log.hard.term,
        vote: log.hard.vote,
        commit: log.hard.commit,
        applied: Some(snapshot_out(&applied)),
        base_index: log.base.0,
        base_term: log.base.1,
        entries: entries_out(&log.entries),
        yielded: stepped_down.map(|(namespace, it)| it.to_wire(namespace)).collect(),
        forced: forced.iter().map(taken).collect(),
        ..wire::Stored::default()
    }
}
