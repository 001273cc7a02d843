//! Operators change a namespace's settings, sometimes invalidly. Each change comes with the expected record.

use proto::temporal::api::{
    enums::v1::IndexedValueType, namespace::v1::BadBinaryInfo, workflowservice::v1::UpdateNamespaceRequest,
};
use replicator::{
    ids::NamespaceId,
    namespace::{Federation, Namespace, search_attributes, stored, update::update},
    time::{Timestamp, proto_duration},
};

use super::World;
use crate::{
    checkers::{Finding, Observation},
    random::Random,
};

pub(super) const INVARIANT: &str = "a namespace update has the requested effect";

impl World {
    /// An operator makes a few changes in one cluster.
    pub(super) fn change_settings(&mut self, cluster: usize, id: NamespaceId) {
        let (now, federation) =
            (self.local_time(cluster), Federation::standalone(self.clusters[cluster].topology.clone()));
        for _ in 0..3 {
            let Some(record) = self.clusters[cluster].records.get_mut(&id) else { return };
            let (found, expected) = change(record, now, &federation, &mut self.random.namespaces);
            let found = found.and_then(|found| stored::decode(&stored::encode(&found)).ok());
            // The stamps have their own checker.
            let stamps = found.as_ref().map(|found| found.stamps.clone()).unwrap_or_default();
            let expected = expected.map(|expected| Namespace { stamps, ..expected });
            if found != expected {
                let text = format!("the record is {found:?}, and should be {expected:?}");
                return self.report_violation(INVARIANT, Finding::global(text));
            }
            if let Some(found) = found {
                let old = std::mem::replace(record, found.clone());
                self.observe(&Observation::NamespaceUpdated { now, old: &old, new: &found });
            }
        }
    }
}

/// Returns the actual and the expected record after a random change. `None` means that the change is rejected.
fn change(
    old: &Namespace,
    now: Timestamp,
    federation: &Federation,
    random: &mut Random,
) -> (Option<Namespace>, Option<Namespace>) {
    let mut request = UpdateNamespaceRequest::default();
    let mut expected = Namespace { config_version: old.config_version + 1, ..old.clone() };
    let (info, config) = (request.update_info.get_or_insert_default(), request.config.get_or_insert_default());
    let (text, variant) = (format!("text{}", random.below(2)), random.below(12));
    let mut is_valid = variant < 8;
    match variant {
        0 => (info.owner_email, expected.owner_email) = (text.clone(), text),
        1 => (info.description, expected.description) = (text.clone(), text),
        2 => {
            info.data.insert(text, now.0.to_string());
            expected.data.extend(info.data.clone());
        }
        3 => {
            config.bad_binaries.get_or_insert_default().binaries.insert(text.clone(), BadBinaryInfo::default());
            expected
                .extra_config
                .bad_binaries
                .insert(text, BadBinaryInfo { create_time: Some(now.into()), ..Default::default() });
        }
        4 => {
            is_valid = expected.extra_config.bad_binaries.remove(&text).is_some();
            request.delete_bad_binary = text;
        }
        5 => {
            // Some worlds have a retention of seconds, which no operator could set.
            is_valid = 86_400 <= old.retention.as_secs();
            expected.retention += std::time::Duration::from_secs(1);
            config.workflow_execution_retention_ttl = Some(proto_duration(expected.retention));
        }
        6 => {
            let aliases = &mut expected.extra_config.search_attribute_aliases;
            let changed = if aliases.remove("Int01").is_some() {
                search_attributes::remove(old, &["Size".into()], now, federation)
            } else {
                aliases.insert("Int01".into(), "Size".into());
                search_attributes::register(
                    old,
                    &[("Size".into(), IndexedValueType::Int.into())].into(),
                    now,
                    federation,
                )
            };
            return (changed.ok().flatten().map(|change| change.namespace), Some(expected));
        }
        7 => expected = old.clone(),
        8 => request.replication_config.get_or_insert_default().active_cluster_name = "nowhere".into(),
        9 => {
            info.description = text;
            request.replication_config.get_or_insert_default().active_cluster_name = old.home().cluster.to_string();
        }
        10 => info.data = [("meridian.closed-runs".into(), text)].into(),
        _ => info.state = 99,
    }
    (update(old, &request, now, federation).ok().map(|change| change.namespace), is_valid.then_some(expected))
}
