//! The schedules of drills.

use proto::meridian::{
    drill::v1::{DrillPlan, DrillSchedule},
    evacuation::v1::Selector,
};
use replicator_types::time::duration;
use serde::Serialize;

use crate::{
    text::{Text, some_names},
    time::{format_option, format_timestamp},
};

/// A schedule as operators see it.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The schedule's name.
    pub name: Text,
    /// What its drills do.
    pub drill: Text,
    /// When they start.
    pub when: Text,
    /// The cluster that runs them.
    pub cluster: Text,
    /// When the next one starts.
    pub next: Option<String>,
    /// How many have ended.
    pub ended: i64,
    /// The ID of the latest.
    pub last_drill: Option<Text>,
    /// `running`, `passed`, or why the latest did not pass.
    pub last_result: Option<Text>,
}

impl Row {
    /// Describe a schedule.
    pub fn of(schedule: DrillSchedule) -> Self {
        let (DrillPlan { namespaces, evacuated_cluster, to_cluster, is_forced, selector, percent, .. }, progress) =
            (schedule.plan.unwrap_or_default(), schedule.progress.unwrap_or_default());
        let Selector { mut patterns, labels } = selector.unwrap_or_default();
        patterns.extend(labels.iter().map(|(key, value)| format!("{key}={value}")));
        let only = if patterns.is_empty() { String::new() } else { format!(" ({})", some_names(&patterns)) };
        let what =
            if namespaces.is_empty() { format!("evacuate {evacuated_cluster}{only}") } else { some_names(&namespaces) };
        let what = if percent == 0 { what } else { format!("{percent} % of {what}") };
        let to = if to_cluster.is_empty() { String::new() } else { format!(" to {to_cluster}") };
        let every = schedule
            .every
            .map_or_else(|| "once".to_owned(), |every| format!("every {}", format_option(duration(Some(&every)))));
        let result = match progress.last_finding {
            _ if progress.ended < progress.started => "running".to_owned(),
            finding if finding.is_empty() => "passed".to_owned(),
            finding => finding,
        };
        Self {
            name: schedule.name.into(),
            drill: format!("{what}{to}{}", if is_forced { ", forced" } else { "" }).into(),
            when: format!("{every} {}", schedule.window).trim_end().into(),
            cluster: schedule.cluster.into(),
            next: schedule.next_time.map(|time| format_timestamp(time.into())),
            ended: progress.ended,
            last_drill: (0 < progress.started).then(|| progress.last_drill_id.into()),
            last_result: (0 < progress.started).then(|| result.into()),
        }
    }
}
