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
use crate::{checkers::Finding, random::Random};

pub(super) const PROMISE: &str = "a namespace update has the requested effect";

impl World {
    /// An operator makes a few changes in one cluster.
    pub(super) fn change_settings(&mut self, cluster: usize, id: NamespaceId) {
        let (now, federation) = (self.local(cluster), Federation::alone(self.clusters[cluster].topology.clone()));
        for _ in 0..3 {
            let Some(record) = self.clusters[cluster].records.get_mut(&id) else { return };
            let (found, wanted) = change(record, now, &federation, &mut self.random.namespaces);
            let found = found.and_then(|found| stored::decode(&stored::encode(&found)).ok());
            if found != wanted {
                let text = format!("the record is {found:?}, and should be {wanted:?}");
                return self.find(PROMISE, Finding::of_all(text));
            }
            if let Some(found) = found {
                *record = found;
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
    let mut wanted = Namespace { config_version: old.config_version + 1, ..old.clone() };
    let (info, config) = (request.update_info.get_or_insert_default(), request.config.get_or_insert_default());
    let (text, how) = (format!("text{}", random.below(2)), random.below(12));
    let mut is_proper = how < 8;
    match how {
        0 => (info.owner_email, wanted.owner_email) = (text.clone(), text),
        1 => (info.description, wanted.description) = (text.clone(), text),
        2 => {
            info.data.insert(text, now.0.to_string());
            wanted.data.extend(info.data.clone());
        }
        3 => {
            config.bad_binaries.get_or_insert_default().binaries.insert(text.clone(), BadBinaryInfo::default());
            wanted
                .carried
                .bad_binaries
                .insert(text, BadBinaryInfo { create_time: Some(now.into()), ..Default::default() });
        }
        4 => {
            is_proper = wanted.carried.bad_binaries.remove(&text).is_some();
            request.delete_bad_binary = text;
        }
        5 => {
            // Some worlds have a retention of seconds, which no operator could set.
            is_proper = 86_400 <= old.retention.as_secs();
            wanted.retention += std::time::Duration::from_secs(1);
            config.workflow_execution_retention_ttl = Some(proto_duration(wanted.retention));
        }
        6 => {
            let aliases = &mut wanted.carried.search_attribute_aliases;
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
            return (changed.ok().flatten().map(|change| change.namespace), Some(wanted));
        }
        7 => wanted = old.clone(),
        8 => request.replication_config.get_or_insert_default().active_cluster_name = "nowhere".into(),
        9 => {
            info.description = text;
            request.replication_config.get_or_insert_default().active_cluster_name = old.active.to_string();
        }
        10 => info.data = [("meridian.closed-runs".into(), text)].into(),
        _ => info.state = 99,
    }
    (update(old, &request, now, federation).ok().map(|change| change.namespace), is_proper.then_some(wanted))
}
