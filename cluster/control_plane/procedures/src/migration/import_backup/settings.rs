//! Gives the copy of a namespace the settings of the original.

use std::collections::BTreeMap;

use os::Failed;
use proto::{
    meridian::{migration::v1::ImportSettingsRequest, routing::v1::Record},
    temporal::api::{
        enums::v1::ArchivalState,
        namespace::v1::{BadBinaries, NamespaceConfig},
        workflowservice::v1::UpdateNamespaceRequest,
    },
};
use replicator_types::{
    namespace::{ExtraConfig, GroupMembership, Namespace},
    routing::Entry as _,
    search::Names,
    time::Timestamp,
};
use reports::text::some_names;

use super::{backup::Backup, outcome::Outcome};
use crate::migration::{
    settings::{add_search_attributes, set_rules},
    side::{Side, call},
};

/// The entries of a namespace's data that its copy gets.
pub(super) fn lasting_data(original: &Namespace) -> BTreeMap<String, String> {
    let lasting = original.data.iter().filter(|(key, _)| !is_passing(key));
    lasting.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn is_passing(key: &str) -> bool {
    PASSING.iter().any(|prefix| key.starts_with(prefix))
}

/// Copies the settings that the registration of a namespace does not take.
pub(super) async fn copy(
    backup: &dyn Backup,
    meridian: &Side,
    name: &str,
    outcome: &mut Outcome,
) -> Result<(), Failed> {
    let Namespace { data, extra_config, is_global, .. } = backup.original();
    let attributes = Names::new(&extra_config.search_attribute_aliases).registered();
    let attributes = attributes.map(|(name, kind)| (name.to_owned(), kind.to_wire().into())).collect();
    add_search_attributes(meridian, name, attributes).await?;

    let update = |config| UpdateNamespaceRequest { namespace: name.into(), config: Some(config), ..Default::default() };
    if !extra_config.bad_binaries.is_empty() {
        let bad_binaries = Some(BadBinaries { binaries: extra_config.bad_binaries.clone() });
        meridian.update_namespace(update(NamespaceConfig { bad_binaries, ..Default::default() })).await?;
    }
    // This cluster may have no archive.
    if let Some(config) = archival(extra_config)
        && let Err(why) = meridian.update_namespace(update(config)).await
    {
        outcome.add_not_carried(format!("the archival settings: {why}"));
    }
    // It may have workflow rules switched off.
    if let Err(why) = copy_routing(backup, meridian, name).await {
        outcome.add_not_carried(format!("worker deployments, task queue settings or workflow rules: {why}"));
    }

    let left_out = data.iter().filter(|(key, value)| is_passing(key) && !value.is_empty());
    let left_out = Vec::from_iter(left_out.map(|(key, _)| key.clone()));
    if !left_out.is_empty() {
        outcome.notes.push(format!("these entries of the data are not copied: {}", some_names(&left_out)).into());
    }
    if *is_global {
        outcome
            .notes
            .push("a failover policy is not copied: if the original had one, set it with `meridian policy`".into());
    }
    Ok(())
}

/// The update that enables the archives that the original had enabled; `None` if it had none.
fn archival(original: &ExtraConfig) -> Option<NamespaceConfig> {
    let ExtraConfig { history_archival: history, visibility_archival: visibility, .. } = original;
    let mut config = NamespaceConfig::default();
    if history.state == ArchivalState::Enabled {
        (config.history_archival_state, config.history_archival_uri) = (history.state.into(), history.uri.clone());
    }
    if visibility.state == ArchivalState::Enabled {
        (config.visibility_archival_state, config.visibility_archival_uri) =
            (visibility.state.into(), visibility.uri.clone());
    }
    Some(config).filter(|config| *config != NamespaceConfig::default())
}

async fn copy_routing(backup: &dyn Backup, meridian: &Side, name: &str) -> Result<(), Failed> {
    let mut record = backup.routing().await?;
    record.deployments.retain(|_, deployment| deployment.exists());
    record.deployments.values_mut().for_each(|deployment| deployment.builds.retain(|_, build| build.exists()));
    let Record { deployments, queues, rules, .. } = record;
    let request = ImportSettingsRequest { namespace: name.into(), deployments, queues, endpoints: Vec::new() };
    call!(meridian, migrations.import_settings(request)).map_err(meridian.failed("store the settings"))?;
    let mut rules = Vec::from_iter(rules.into_values().filter_map(|entry| entry.rule));
    rules.retain(|rule| {
        let expiration = rule.spec.as_ref().and_then(|spec| spec.expiration_time);
        expiration.is_none_or(|time| os::wall_clock() < Timestamp::from(time))
    });
    set_rules(meridian, name, rules).await
}

/// How the keys begin that describe a passing state of the original, or its place among the clusters and namespaces.
const PASSING: [&str; 7] = [
    "meridian.hold",
    "meridian.soft-deletion",
    Namespace::IMPORT_KEY,
    GroupMembership::KEY,
    "meridian.placement.",
    "meridian.excluded-workers.",
    Namespace::REPLACING_PREFIX,
];
