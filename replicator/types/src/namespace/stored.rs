//! The stored encoding of a namespace.

use alloc::{string::ToString, vec::Vec};
use core::fmt;

use prost::Message;
use proto::{meridian::persistence::v1 as rows, temporal::api::enums::v1 as enums};

use super::{
    InitialMembers, Namespace, NamespaceState, Pause, ReplicationState, Stamps,
    replication::{extra_config_to_wire, failover_history, parse_extra_config, parse_failover_history},
};
use crate::{
    ids::{NamespaceId, StoreIncarnation},
    placement::{IdSet, Placement},
    time::{Timestamp, proto_duration},
    version::{ClusterName, FailoverVersion},
};

/// A stored namespace that cannot be read. The text names the field.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Corrupt(&'static str);

impl fmt::Display for Corrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a stored namespace has no readable {}", self.0)
    }
}

/// Encodes a namespace for the store.
#[must_use]
pub fn encode(namespace: &Namespace) -> Vec<u8> {
    rows::Namespace {
        id: namespace.id.as_bytes().to_vec().into(),
        name: namespace.name.clone(),
        is_global: namespace.is_global,
        active_cluster: namespace.home().cluster.to_string(),
        config_version: namespace.config_version,
        stamps: Some(namespace.stamps.to_wire()),
        failover_version: namespace.home().version.0,
        version_map: namespace.placement.to_wire(),
        split_version: namespace.split_version.0,
        initial_members: namespace.initial_members.to_wire(),
        largest_version_step: namespace.largest_version_step,
        failover_history: failover_history(&namespace.failover_history),
        version_floor: namespace.version_floor.0,
        min_next_version: namespace.min_next_version.0,
        resumed_at: namespace.resumed_at.map(|time| time.0),
        resumed_in: namespace
            .resumed_in
            .map(|store_incarnation| store_incarnation.as_bytes().to_vec().into())
            .unwrap_or_default(),
        next_sync_replica: namespace.next_sync_replica.as_ref().map(ToString::to_string).unwrap_or_default(),
        partner: namespace.sync_replica.as_ref().map(ToString::to_string).unwrap_or_default(),
        deletion: namespace.deletion.as_ref().map(super::Deletion::to_wire),
        replication_state: namespace.replication_state.to_wire(),
        pause: namespace.replication_state.pause().map(|pause| rows::Pause {
            to_cluster: pause.to.as_ref().map(ToString::to_string).unwrap_or_default(),
            until: Some(pause.until.into()),
            ids: pause.ids.to_wire(),
        }),
        ..settings(namespace)
    }
    .encode_to_vec()
}

/// The part of a record that the config version covers.
pub(super) fn settings(namespace: &Namespace) -> rows::Namespace {
    rows::Namespace {
        state: namespace.state as i32,
        description: namespace.description.clone(),
        owner_email: namespace.owner_email.clone(),
        data: namespace.data.clone(),
        retention: Some(proto_duration(namespace.retention)),
        clusters: namespace.clusters.iter().map(ToString::to_string).collect(),
        carried: Some(extra_config_to_wire(&namespace.extra_config)),
        ..Default::default()
    }
}

/// Decodes a stored namespace.
///
/// # Errors
///
/// If the bytes were not written by [`encode`].
pub fn decode(bytes: &[u8]) -> Result<Namespace, Corrupt> {
    let row = rows::Namespace::decode(bytes).map_err(|_| Corrupt("row"))?;
    let id = <[u8; 16]>::try_from(&row.id[..]).map_err(|_| Corrupt("id"))?;
    let extra_config = row.carried.as_ref().ok_or(Corrupt("settings"))?;
    if row.is_global != (row.failover_version > 0) {
        return Err(Corrupt("failover version"));
    }
    Ok(Namespace {
        id: NamespaceId::from_bytes(id),
        name: row.name,
        state: NamespaceState::from_wire(row.state).ok_or(Corrupt("state"))?,
        description: row.description,
        owner_email: row.owner_email,
        data: row.data,
        retention: crate::time::duration(row.retention.as_ref()),
        extra_config: parse_extra_config(extra_config),
        is_global: row.is_global,
        placement: Placement::from_wire(&row.active_cluster, row.failover_version, &row.version_map)
            .ok_or(Corrupt("version map"))?,
        clusters: row.clusters.into_iter().map(ClusterName::from).collect(),
        initial_members: InitialMembers::from_wire(&row.initial_members),
        replication_state: replication_state(row.replication_state, row.pause).ok_or(Corrupt("replication state"))?,
        config_version: row.config_version,
        stamps: Stamps::from_wire(row.stamps.as_ref(), row.config_version),
        split_version: FailoverVersion(row.split_version),
        largest_version_step: row.largest_version_step,
        failover_history: parse_failover_history(&row.failover_history),
        version_floor: FailoverVersion(row.version_floor),
        min_next_version: FailoverVersion(row.min_next_version),
        resumed_at: row.resumed_at.map(Timestamp),
        resumed_in: row.resumed_in.as_ref().try_into().ok().map(StoreIncarnation::from_bytes),
        next_sync_replica: (!row.next_sync_replica.is_empty()).then(|| ClusterName::from(row.next_sync_replica)),
        sync_replica: (!row.partner.is_empty()).then(|| ClusterName::from(row.partner)),
        deletion: row.deletion.as_ref().map(super::Deletion::from_wire),
    })
}

/// A pause without details counts as expired.
fn replication_state(number: i32, pause: Option<rows::Pause>) -> Option<ReplicationState> {
    match enums::ReplicationState::try_from(number).ok()? {
        enums::ReplicationState::Normal => Some(ReplicationState::Normal),
        enums::ReplicationState::Handover => {
            let pause = pause.unwrap_or_default();
            let to = (!pause.to_cluster.is_empty()).then(|| ClusterName::from(pause.to_cluster));
            let until = pause.until.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
            Some(ReplicationState::Handover(Pause { to, until, ids: IdSet::from_wire(&pause.ids)? }))
        }
        enums::ReplicationState::Unspecified => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::namespace::tests::{any_namespace, global};

    proptest! {
        #[test]
        fn a_namespace_survives_the_store(namespace in any_namespace()) {
            prop_assert_eq!(decode(&encode(&namespace)), Ok(namespace));
        }

        #[test]
        fn damaged_rows_are_refused_or_read_but_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode(&bytes);
        }
    }

    #[test]
    fn a_row_without_stamps_is_its_own_base() {
        let namespace = Namespace { config_version: 7, ..global(&["a"], 1) };
        let row = rows::Namespace { stamps: None, ..rows::Namespace::decode(&*encode(&namespace)).unwrap() };
        let stamps = Stamps { base: 7, ..Stamps::default() };
        assert_eq!(decode(&row.encode_to_vec()), Ok(Namespace { stamps, ..namespace }));
    }

    #[test]
    fn an_inconsistent_row_is_refused() {
        let mut namespace = global(&["a"], 1);
        namespace.is_global = false;
        assert_eq!(decode(&encode(&namespace)), Err(Corrupt("failover version")));
        assert_eq!(decode(b""), Err(Corrupt("id")));
    }
}
