//! A run's settings are last-writer-wins registers: its priority, its versioning override, and whether it is paused.
//!
//! Each is stamped with the failover version under which a caller set it. A reapplied change keeps the version of its
//! origin, and the chain record carries the stamps to the next run. Changes of one version come from one cluster, and are
//! applied in the order in which it wrote them.

use proto::meridian::replication::v1::SettingVersions;

use crate::{
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    version::FailoverVersion,
    workflow::MutableState,
};

impl MutableState {
    /// The stamps of the run's settings, including inherited ones and those of buffered events.
    #[must_use]
    pub fn setting_versions(&self) -> SettingVersions {
        let own = newest(self.chain.settings(), self.execution.options.versions);
        self.local.buffered.iter().map(stamps).fold(own, newest)
    }

    /// Stamp the settings that an event sets.
    pub(in crate::workflow) fn stamp_settings(&mut self, event: &HistoryEvent) {
        let options = &mut self.execution.options;
        options.versions = newest(options.versions, stamps(event));
    }

    /// A change that was first written under `version`, without the settings that this run has from a newer one. `None`
    /// if that leaves nothing.
    #[must_use]
    pub fn without_overridden(&self, mut change: Attributes, version: FailoverVersion) -> Option<Attributes> {
        let ours = self.setting_versions();
        let is_overridden = |stamp: i64| version.0 < stamp;
        match &mut change {
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
                options.priority.take_if(|_| is_overridden(ours.priority));
                if is_overridden(ours.versioning_override) {
                    (options.versioning_override, options.unset_versioning_override) = (None, false);
                }
            }
            _ if is_overridden(ours.pause) => return None,
            _ => {}
        }
        is_setting(&change).then_some(change)
    }
}

/// Whether an event sets a setting.
#[must_use]
pub fn is_setting(attributes: &Attributes) -> bool {
    fields(attributes).contains(&true)
}

/// Whether an event sets the priority, the versioning override and the pause.
fn fields(attributes: &Attributes) -> [bool; 3] {
    match attributes {
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => [
            options.priority.is_some(),
            options.versioning_override.is_some() || options.unset_versioning_override,
            false,
        ],
        Attributes::WorkflowExecutionPausedEventAttributes(_)
        | Attributes::WorkflowExecutionUnpausedEventAttributes(_) => [false, false, true],
        _ => [false; 3],
    }
}

/// The stamps of the settings that an event sets; 0 for the others.
fn stamps(event: &HistoryEvent) -> SettingVersions {
    let version = || Origin::from_links(event).map_or(event.version, |origin| origin.version.0);
    let fields = event.attributes.as_ref().map_or([false; 3], fields);
    let [priority, versioning_override, pause] = fields.map(|is_set| if is_set { version() } else { 0 });
    SettingVersions { priority, versioning_override, pause }
}

fn newest(one: SettingVersions, other: SettingVersions) -> SettingVersions {
    SettingVersions {
        priority: one.priority.max(other.priority),
        versioning_override: one.versioning_override.max(other.versioning_override),
        pause: one.pause.max(other.pause),
    }
}
