//! The failover plan: the data that a forced failover would lose (RPO), and what blocks a graceful failover.

use std::{fmt, time::Duration};

use failover_client::Loss;
use proto::meridian::failover::v1 as wire;
use reports::{
    table::Table,
    text::{Text, events_of_workflows},
    time::format_duration,
};
use serde::Serialize;

use super::Missing;

/// The plan for failing over one namespace.
#[derive(Debug, Serialize)]
pub(crate) struct Plan {
    pub(crate) namespace: Text,
    from: Text,
    pub(crate) to: Text,
    failover_version: i64,
    /// Whether a graceful failover could start immediately, without data loss.
    pub(super) safe: bool,
    /// The data that a forced failover would lose if the active cluster never recovered.
    pub(super) would_lose: Unreplicated,
    /// What blocks a graceful failover.
    blockers: Vec<Text>,
    /// What the target lacks to serve the namespace, whether or not it blocks a graceful failover.
    pub(super) missing: Vec<Missing>,
    /// Shards that are lagging or disconnected.
    shards: Vec<Shard>,
    /// Set if the active cluster does not respond. The data loss of a forced failover is then unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) outage: Option<Outage>,
    /// Set if it is unknown what the target has.
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<Text>,
    #[serde(skip)]
    verdict: Loss,
}

/// What the target knows about an active cluster that does not respond.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Outage {
    /// Time since the target's last contact with it; `None` if there has been none since the target started.
    last_heard_seconds: Option<f64>,
    /// Time of the newest write that the target received; `None` if it has received none since it started.
    newest_write: Option<String>,
}

/// Data that has not been replicated to the target.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Unreplicated {
    pub(super) events: i64,
    workflows: i64,
    bytes: i64,
    /// Age of the oldest unreplicated data.
    seconds: f64,
    /// Whether the counts are lower bounds.
    at_least: bool,
}

#[derive(Debug, Serialize)]
struct Shard {
    shard: u32,
    connected: bool,
    acknowledged_task_id: i64,
    next_task_id: i64,
    #[serde(flatten)]
    exposure: Unreplicated,
}

impl Plan {
    pub(crate) fn of(plan: wire::FailoverPlan) -> Self {
        let verdict = Loss::of(&plan);
        let shards = plan.shards.into_iter().map(|shard| Shard {
            shard: shard.shard,
            connected: shard.connected,
            acknowledged_task_id: shard.acknowledged_task_id,
            next_task_id: shard.next_task_id,
            exposure: Unreplicated::of(shard.exposure),
        });
        Self {
            verdict,
            unconfirmed: plan
                .exposure
                .filter(|it| it.is_unconfirmed)
                .map(|it| reports::evacuation::unconfirmed(&plan.to_cluster, it).into()),
            namespace: plan.namespace.into(),
            from: plan.from_cluster.into(),
            to: plan.to_cluster.into(),
            failover_version: plan.failover_version,
            safe: plan.blockers.is_empty(),
            would_lose: Unreplicated::of(plan.exposure),
            blockers: plan.blockers.into_iter().map(Text::from).collect(),
            missing: plan.missing.into_iter().map(Missing::from).collect(),
            outage: plan.outage.map(|outage| Outage {
                last_heard_seconds: outage
                    .last_heard
                    .map(|ago| replicator_types::time::duration(Some(&ago)).as_secs_f64()),
                newest_write: outage.newest_write.map(|written| written.to_string()),
            }),
            shards: shards.filter(|shard| !shard.connected || shard.exposure.is_any()).collect(),
        }
    }
}

impl Plan {
    /// Describe the data that a forced failover would lose.
    pub(super) fn loss(&self) -> String {
        let Self { from, to, would_lose, .. } = self;
        let Some(outage) = &self.outage else {
            return match &self.unconfirmed {
                Some(text) if would_lose.is_any() => format!("{to} would lack {would_lose}; the total is {text}"),
                Some(text) => text.to_string(),
                None if self.verdict == Loss::TargetIsNotReady => {
                    format!("unknown, because {to} is not ready")
                }
                None => format!("{to} would lack {would_lose}"),
            };
        };
        let last_contact = match outage.last_heard_seconds {
            Some(ago) => {
                format!(
                    "last had contact with {from} {} ago",
                    format_duration(Duration::try_from_secs_f64(ago).unwrap_or_default())
                )
            }
            None => format!("has had no contact with {from} since it started"),
        };
        let newest = match &outage.newest_write {
            Some(written) => format!(", and the newest write it received is from {written}"),
            None => String::new(),
        };
        format!(
            "unknown, because {from} does not respond. {to} {last_contact}{newest}. It lacks what {from} wrote later, \
                 and what {from} had not replicated by then"
        )
    }
}

impl Unreplicated {
    fn of(exposure: Option<wire::Exposure>) -> Self {
        let exposure = exposure.unwrap_or_default();
        Self {
            events: exposure.events,
            workflows: exposure.workflows,
            bytes: exposure.bytes,
            seconds: replicator_types::time::duration(exposure.age.as_ref()).as_secs_f64(),
            at_least: exposure.at_least,
        }
    }

    /// Whether any data is unreplicated.
    pub(super) fn is_any(&self) -> bool {
        self.events > 0 || self.bytes > 0 || self.at_least
    }
}

impl fmt::Display for Unreplicated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { events, workflows, bytes, seconds: age, at_least } = self;
        if !self.is_any() {
            return f.write_str("nothing");
        }
        let more = if *at_least { "at least " } else { "" };
        let age = format_duration(Duration::try_from_secs_f64(*age).unwrap_or_default());
        let lacking = events_of_workflows(*events, *workflows);
        write!(f, "{more}{lacking}, {bytes} bytes, the oldest {age} old")
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, from, to, failover_version, blockers, .. } = self;
        writeln!(
            f,
            "Failover of namespace {namespace} from {from} to {to}, at failover version {failover_version}.\n"
        )?;
        match blockers.as_slice() {
            [] => writeln!(f, "Graceful failover: safe. No blockers, and no data loss (RPO 0).")?,
            blockers => {
                writeln!(f, "Graceful failover: blocked.")?;
                blockers.iter().try_for_each(|blocker| writeln!(f, "  - {blocker}"))?;
            }
        }
        for warning in self.missing.iter().filter(|missing| !missing.blocks_handover) {
            writeln!(f, "Warning: {warning}.")?;
        }
        writeln!(f, "Data loss (RPO) of a forced failover without {from}: {}.", self.loss())?;
        if self.shards.is_empty() {
            return Ok(());
        }
        let header = ["SHARD", "STREAM", "ACKNOWLEDGED", "NEXT", "EVENTS", "WORKFLOWS", "BYTES", "OLDEST"];
        let mut table = Table::new(&header);
        for shard in &self.shards {
            let exposure = &shard.exposure;
            let more = if exposure.at_least { "+" } else { "" };
            table.row([
                shard.shard.to_string(),
                if shard.connected { "up" } else { "down" }.to_owned(),
                shard.acknowledged_task_id.to_string(),
                shard.next_task_id.to_string(),
                format!("{}{more}", exposure.events),
                format!("{}{more}", exposure.workflows),
                format!("{}{more}", exposure.bytes),
                format_duration(Duration::try_from_secs_f64(exposure.seconds).unwrap_or_default()),
            ]);
        }
        write!(f, "\n{table}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommandResult, Output};

    fn exposure(events: i64) -> Option<wire::Exposure> {
        let age = Some(prost_types::Duration { seconds: 0, nanos: 250_000_000 * i32::from(events > 0) });
        Some(wire::Exposure { events, workflows: events.min(2), bytes: 100 * events, age, ..wire::Exposure::default() })
    }

    fn plan(blockers: &[&str], events: i64) -> Plan {
        let shard = |shard, events| wire::ShardExposure {
            shard,
            connected: blockers.is_empty(),
            acknowledged_task_id: 7,
            next_task_id: 9,
            exposure: exposure(events),
        };
        Plan::of(wire::FailoverPlan {
            keeps_polls: false,
            namespace: "orders".into(),
            from_cluster: "a".into(),
            to_cluster: "b".into(),
            failover_version: 1,
            exposure: exposure(events),
            shards: vec![shard(1, 0), shard(2, events)],
            blockers: blockers.iter().map(ToString::to_string).collect(),
            missing: Vec::new(),
            outage: None,
        })
    }

    #[test]
    fn unresponsive_active_cluster() {
        let check = |last_heard: Option<i64>, newest_write: Option<i64>, expected: &str| {
            let last_heard = last_heard.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
            let newest_write = newest_write.map(|seconds| prost_types::Timestamp { seconds, nanos: 0 });
            let plan = Plan::of(wire::FailoverPlan {
                from_cluster: "a".into(),
                to_cluster: "b".into(),
                blockers: vec!["cluster a does not respond".into()],
                outage: Some(wire::Outage { last_heard, newest_write }),
                ..wire::FailoverPlan::default()
            });
            assert!(!plan.safe);
            let text = plan.render(Output::Text);
            assert!(text.contains(expected), "{text}");
        };
        let heard =
            "b last had contact with a 42.0 s ago, and the newest write it received is from 2023-11-14T22:13:20Z.";
        check(Some(42), Some(1_700_000_000), heard);
        check(None, None, "b has had no contact with a since it started.");
    }

    #[test]
    fn text() {
        let expected = "\
Failover of namespace orders from a to b, at failover version 1.

Graceful failover: safe. No blockers, and no data loss (RPO 0).
Data loss (RPO) of a forced failover without a: b would lack nothing.
";
        assert_eq!(plan(&[], 0).render(Output::Text), expected);
        let expected = "\
Failover of namespace orders from a to b, at failover version 1.

Graceful failover: blocked.
  - b is not connected
Data loss (RPO) of a forced failover without a: b would lack 3 events of 2 workflows, 300 bytes, the oldest 250 ms old.

SHARD  STREAM  ACKNOWLEDGED  NEXT  EVENTS  WORKFLOWS  BYTES  OLDEST
1      down    7             9     0       0          0      0 ms
2      down    7             9     3       2          300    250 ms
";
        assert_eq!(plan(&["b is not connected"], 3).render(Output::Text), expected);
    }

    #[test]
    fn a_warning_does_not_make_a_failover_unsafe() {
        let missing = wire::UnmetRequirement {
            cluster: "b".into(),
            requirement: "other-nexus-endpoints".into(),
            text: "cluster b lacks endpoints".into(),
            blocks_handover: false,
        };
        let plan = Plan::of(wire::FailoverPlan { missing: vec![missing], ..wire::FailoverPlan::default() });
        assert!(plan.safe && plan.render(Output::Text).contains("\nWarning: cluster b lacks endpoints.\n"));
        let value: serde_json::Value = serde_json::from_str(&plan.render(Output::Json)).unwrap();
        assert_eq!(value["missing"][0]["requirement"], "other-nexus-endpoints");
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&plan(&[], 3).render(Output::Json)).unwrap();
        assert_eq!((&value["safe"], &value["would_lose"]["events"]), (&true.into(), &3.into()));
        assert_eq!(value["shards"][0]["shard"], 2, "only what is behind");
    }
}
