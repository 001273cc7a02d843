//! The table of recent failovers: from where, to where, why, by whom, and at what cost.

use std::{collections::BTreeMap, time::Duration};

use askama::Template;
use proto::meridian::{
    quorum::v1::GetQuorumResponse,
    shares::v1::{Canary, StartCanaryRequest},
    timeline::v1::{FailoverEntry, ListFailoversRequest, timeline_service_client::TimelineServiceClient},
};
use replicator_types::{
    placement::IdSet,
    time::{Timestamp, duration},
};
use reports::{
    canary::is_in_progress,
    text::{plural, some_names},
    time::{format_duration, format_timestamp},
};
use tonic::Status;

use super::{channel::UserChannel, view::render};

#[derive(Template)]
#[template(path = "failover-log.html")]
struct Table<'a> {
    /// Each with its reason.
    rows: Vec<(&'a Batch, String)>,
}

/// Failovers of one kind between two clusters that follow each other closely, as those of an evacuation do.
pub(super) struct Batch {
    pub(super) time: Timestamp,
    /// Never empty.
    entries: Vec<FailoverEntry>,
}

pub(super) async fn fetch(channel: &UserChannel) -> Result<Vec<FailoverEntry>, Status> {
    Ok(TimelineServiceClient::new(channel.clone()).list_failovers(ListFailoversRequest {}).await?.into_inner().entries)
}

/// The latest first.
pub(super) fn group(log: Vec<FailoverEntry>) -> Vec<Batch> {
    let mut by_kind = BTreeMap::<_, Vec<_>>::new();
    for it in log {
        let clusters = (it.from_cluster.clone(), it.to_cluster.clone());
        let kind = (it.writes_paused.is_some(), it.is_automatic, it.is_temporary);
        by_kind.entry((clusters, kind, it.author.clone())).or_default().push(it);
    }
    let time = |it: &FailoverEntry| Timestamp::from(it.time.unwrap_or_default());
    let belong_together = |one: &FailoverEntry, next: &FailoverEntry| {
        one.namespace != next.namespace && time(next).since(time(one)) < MAX_GAP
    };
    let batches = by_kind.values().flat_map(|all| all.chunk_by(belong_together));
    let mut batches =
        Vec::from_iter(batches.map(|entries| Batch { time: time(&entries[0]), entries: entries.to_vec() }));
    batches.sort_by_key(|it| std::cmp::Reverse(it.time));
    batches
}

/// The table of the first batches; empty if there is none.
pub(super) fn table(
    batches: &[Batch],
    quorum: &GetQuorumResponse,
    canaries: &[&Canary],
    max_rows: usize,
) -> Result<String, Status> {
    let rows = Vec::from_iter(batches.iter().take(max_rows).map(|batch| (batch, batch.reason(quorum, canaries))));
    if rows.is_empty() { Ok(String::new()) } else { render(&Table { rows }) }
}

impl Batch {
    fn first(&self) -> &FailoverEntry {
        &self.entries[0]
    }

    fn is_graceful(&self) -> bool {
        self.first().writes_paused.is_some()
    }

    fn when(&self) -> String {
        format_timestamp(self.time)
    }

    /// The namespaces, and the workflow IDs of a single move of some.
    fn subject(&self) -> String {
        let names = some_names(&Vec::from_iter(self.entries.iter().map(|it| it.namespace.clone())));
        match IdSet::from_wire(&self.first().ids).filter(|ids| self.entries.len() == 1 && !ids.is_all()) {
            Some(ids) => format!("{names} ({ids})"),
            None => names,
        }
    }

    fn route(&self) -> String {
        let first = self.first();
        let kind = match first {
            _ if first.from_cluster.is_empty() => return format!("unknown, to version {}", first.failover_version),
            _ if self.is_graceful() => ", graceful",
            _ if first.is_automatic => ", automatic",
            _ if first.outage.is_some() => ", forced",
            _ => "",
        };
        format!("{} to {}{kind}", first.from_cluster, first.to_cluster)
    }

    fn reason(&self, quorum: &GetQuorumResponse, canaries: &[&Canary]) -> String {
        let first = self.first();
        let is_step_of = |canary: &&Canary| {
            let is_named =
                |it: &&StartCanaryRequest| it.namespace == first.namespace && it.to_cluster == first.to_cluster;
            is_in_progress(canary)
                && canary.request.as_ref().filter(is_named).is_some()
                && (&canary.author, self.is_graceful()) == (&first.author, true)
                && canary.failover_version < first.failover_version
        };
        let mut journal = quorum.decisions.iter().flat_map(|it| &it.journal);
        let decided = journal.rfind(|it| {
            (&it.what, it.failover_version) == (&first.namespace, first.failover_version)
                && (&it.from, &it.to) == (&first.from_cluster, &first.to_cluster)
        });
        match decided.map(|it| it.why.as_str()).filter(|why| !NO_REASONS.contains(why)) {
            _ if canaries.iter().any(is_step_of) => "a step of a canary".into(),
            _ if first.is_temporary => "a canary or a drill".into(),
            Some(why) if first.is_automatic || first.outage.is_none() => why.into(),
            _ if first.is_automatic => format!("a fault of {}", first.from_cluster),
            _ if first.outage.is_some() && !self.is_graceful() => format!("{} did not respond", first.from_cluster),
            _ => UNKNOWN.into(),
        }
    }

    fn author(&self) -> &str {
        Some(self.first().author.as_str()).filter(|name| !name.is_empty()).unwrap_or(UNKNOWN)
    }

    fn pause(&self) -> String {
        match self.entries.iter().filter_map(|it| it.writes_paused.or(it.outage)).map(|it| duration(Some(&it))).max() {
            None => UNKNOWN.into(),
            Some(Duration::ZERO) if !self.is_graceful() => UNKNOWN.into(),
            Some(time) => format_duration(time),
        }
    }

    fn loss(&self) -> String {
        let (tasks, from) = (self.entries.iter().map(|it| it.late_tasks).sum::<i64>(), &self.first().from_cluster);
        let span = |it: &FailoverEntry| Some(Timestamp::from(it.last_late_write?).since(it.first_late_write?.into()));
        match self.entries.iter().filter(|it| !it.is_lossless).filter_map(span).max() {
            _ if from.is_empty() => UNKNOWN.into(),
            _ if self.entries.iter().any(|it| !it.is_settled && !it.is_lossless) => {
                format!("unknown until {from} is back")
            }
            Some(span) if !self.is_graceful() => format!(
                "{} of writes: {} arrived late",
                format_duration(span),
                plural(tasks.try_into().unwrap_or(0), "task")
            ),
            _ => "nothing".into(),
        }
    }
}

const MAX_GAP: Duration = Duration::from_secs(3);
const UNKNOWN: &str = "unknown";

/// What the journal has in place of a reason. These words only say how the namespace moved.
const NO_REASONS: [&str; 3] = ["", "it was handed over", "it was moved without the quorum"];

#[cfg(test)]
mod tests {
    use replicator_types::time::proto_duration;

    use super::*;

    fn rows(log: Vec<FailoverEntry>) -> Vec<String> {
        let cells = |it: &Batch| {
            let reason = it.reason(&GetQuorumResponse::default(), &[]);
            [it.subject(), it.route(), reason, it.author().into(), it.pause(), it.loss()].join(" | ")
        };
        group(log).iter().map(cells).collect()
    }

    #[test]
    fn an_evacuation_is_one_row_with_its_worst_figures() {
        let (at, lasting) = (
            |seconds: i64| Some(Timestamp::from_millis(seconds * 1_000).into()),
            |seconds| Some(proto_duration(Duration::from_secs(seconds))),
        );
        let forced = |time: i64, outage| FailoverEntry {
            namespace: format!("n{time}"),
            from_cluster: "a".into(),
            to_cluster: "b".into(),
            author: "ops".into(),
            time: at(time),
            outage: lasting(outage),
            is_settled: true,
            ..Default::default()
        };
        let log = vec![
            forced(10, 8),
            FailoverEntry { late_tasks: 4, first_late_write: at(1), last_late_write: at(3), ..forced(11, 9) },
            FailoverEntry { writes_paused: lasting(1), ids: IdSet::select("", 5).to_wire(), ..forced(12, 0) },
            FailoverEntry { is_settled: false, is_automatic: true, ..forced(60, 0) },
        ];
        assert_eq!(
            rows(log),
            [
                "n60 | a to b, automatic | a fault of a | ops | unknown | unknown until a is back",
                "n12 (5 % of all IDs) | a to b, graceful | unknown | ops | 1.0 s | nothing",
                "n10, n11 | a to b, forced | a did not respond | ops | 9.0 s | 2.0 s of writes: 4 tasks arrived late",
            ]
        );
    }

    #[test]
    fn a_bare_version_claims_nothing() {
        let entry = FailoverEntry { namespace: "shop".into(), failover_version: 12, ..Default::default() };
        assert_eq!(rows(vec![entry]), ["shop | unknown, to version 12 | unknown | unknown | unknown | unknown"]);
    }
}
