//! The charts of the last hour or day, and what past failovers have cost.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use askama::Template;
use proto::meridian::{
    drill::v1::{ListDrillsRequest, drill_service_client::DrillServiceClient},
    timeline::v1::{
        FailoverEntry, ListFailoversRequest, ListSamplesRequest, Sample, timeline_service_client::TimelineServiceClient,
    },
};
use replicator_types::time::{Timestamp, duration};
use reports::{
    text::plural,
    time::{format_duration, format_timestamp},
};
use serde_json::{Value, json};
use tonic::Status;

use super::{channel::UserChannel, view::View};

#[derive(Template)]
#[template(path = "charts.html")]
struct Charts {
    is_day: bool,
    charts: Vec<Chart>,
    failovers: Vec<Failovers>,
}

struct Chart {
    title: &'static str,
    /// The highest value of each line, for those who do not see the picture.
    peaks: String,
    data: Value,
}

/// A line: its name, and how its value is read from a sample.
type Line<'a> = (String, Box<dyn Fn(&Sample) -> Option<f64> + 'a>);

pub(super) async fn show(channel: UserChannel, is_day: bool) -> Result<View, Status> {
    let mut client = TimelineServiceClient::new(channel.clone());
    let series = client.list_samples(ListSamplesRequest { is_day }).await?.into_inner();
    let failovers = Failovers::group(client.list_failovers(ListFailoversRequest {}).await?.into_inner().entries);
    let drills = DrillServiceClient::new(channel).list_drills(ListDrillsRequest {}).await?.into_inner().drills;
    let marks = failovers
        .iter()
        .map(|it| (it.time.seconds(), "F"))
        .chain(drills.iter().filter_map(|it| Some((it.began?.seconds, "D"))));
    let (samples, marks) = (&series.samples, BTreeSet::from_iter(marks));
    let end = samples
        .last()
        .map(|it| it.time + series.interval_seconds)
        .max(marks.last().map(|(time, _)| *time))
        .unwrap_or(0);
    // A process that has just started would have its samples in a corner.
    let length = samples.first().map_or(0, |it| end - it.time).max(if is_day { 3_600 } else { 300 }).min(if is_day {
        86_400
    } else {
        3_600
    });
    let chart = |title, lines: Vec<Line<'_>>| {
        let values = |read: &dyn Fn(&Sample) -> Option<f64>| {
            Vec::from_iter(samples.iter().map(|it| read(it).map(|value| (value * 1e3).round() / 1e3)))
        };
        let peak =
            |(name, read): &Line<'_>| format!("{} ({name})", values(read).into_iter().flatten().fold(0.0, f64::max));
        let data = json!({
            "times": Vec::from_iter(samples.iter().map(|it| it.time)),
            "lines": Vec::from_iter(lines.iter().map(|(name, read)| json!({"name": name, "values": values(read)}))),
            "range": [end - length, end],
            "marks": marks,
        });
        Chart { title, peaks: Vec::from_iter(lines.iter().map(peak)).join(", "), data }
    };
    let peers = BTreeSet::from_iter(samples.iter().flat_map(|it| it.lag_seconds.keys()));
    let lags = peers
        .into_iter()
        .map(|peer| -> Line<'_> { (format!("to {peer}"), Box::new(|it| it.lag_seconds.get(peer).copied())) });
    let line = |name: &str, read: fn(&Sample) -> f64| -> Line<'_> { (name.into(), Box::new(move |it| Some(read(it)))) };
    let charts = vec![
        chart("Replication lag, in seconds", lags.collect()),
        chart(
            "Throughput, per second",
            vec![
                line("requests", |it| it.requests_per_second),
                line("replicated tasks applied", |it| it.applied_per_second),
            ],
        ),
        chart(
            "Backlog, in tasks",
            vec![line("for peers", |it| real(it.replication_backlog)), line("for workers", |it| real(it.task_backlog))],
        ),
    ];
    let top = r#"<link rel="stylesheet" href="/console/uplot.css"><script src="/console/uplot.js" defer></script><script src="/console/charts.js" defer></script>"#;
    Ok(View { top: top.into(), ..View::live("Charts", &Charts { is_day, charts, failovers })? })
}

fn real(count: i64) -> f64 {
    u32::try_from(count).unwrap_or(u32::MAX).into()
}

/// Failovers of one kind between two clusters that follow each other closely, as those of an evacuation do.
struct Failovers {
    time: Timestamp,
    entries: Vec<FailoverEntry>,
}

impl Failovers {
    /// The latest first.
    fn group(log: Vec<FailoverEntry>) -> Vec<Self> {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        log.into_iter().for_each(|it| {
            by_kind
                .entry((it.from_cluster.clone(), it.to_cluster.clone(), it.writes_paused.is_some()))
                .or_default()
                .push(it)
        });
        let time = |it: &FailoverEntry| Timestamp::from(it.time.unwrap_or_default());
        let groups = by_kind.values().flat_map(|all| all.chunk_by(|one, next| time(next).since(time(one)) < MAX_GAP));
        let mut groups =
            Vec::from_iter(groups.map(|entries| Self { time: time(&entries[0]), entries: entries.to_vec() }));
        groups.sort_by_key(|it| std::cmp::Reverse(it.time));
        groups.truncate(MAX_ROWS);
        groups
    }

    fn is_graceful(&self) -> bool {
        self.entries[0].writes_paused.is_some()
    }

    fn names(&self) -> String {
        reports::text::some_names(&Vec::from_iter(self.entries.iter().map(|it| it.namespace.clone())))
    }

    fn rto(&self) -> String {
        match self.entries.iter().filter_map(|it| it.writes_paused.or(it.outage)).map(|it| duration(Some(&it))).max() {
            None => "not measured".into(),
            Some(Duration::ZERO) if !self.is_graceful() => "unknown".into(),
            Some(time) => format_duration(time),
        }
    }

    fn rpo(&self) -> String {
        let (tasks, from) = (self.entries.iter().map(|it| it.late_tasks).sum::<i64>(), &self.entries[0].from_cluster);
        let span = |it: &FailoverEntry| Some(Timestamp::from(it.last_late_write?).since(it.first_late_write?.into()));
        match self.entries.iter().filter(|it| !it.is_lossless).filter_map(span).max() {
            _ if self.entries.iter().any(|it| !it.is_settled && !it.is_lossless) => {
                format!("unknown until {from} is back")
            }
            Some(span) if !self.is_graceful() => format!(
                "{} of writes: {} arrived late",
                format_duration(span),
                plural(tasks.try_into().unwrap_or(0), "task")
            ),
            _ => "0".into(),
        }
    }
}

const MAX_GAP: Duration = Duration::from_secs(3);
const MAX_ROWS: usize = 100;

#[cfg(test)]
mod tests {
    use replicator_types::time::proto_duration;

    use super::*;

    #[test]
    fn an_evacuation_is_one_row_with_its_worst_figures() {
        let (at, lasting) = (
            |seconds: i64| Some(Timestamp::from_millis(seconds * 1_000).into()),
            |seconds| Some(proto_duration(Duration::from_secs(seconds))),
        );
        let forced = |time, outage| FailoverEntry {
            from_cluster: "a".into(),
            time: at(time),
            outage: lasting(outage),
            is_settled: true,
            ..Default::default()
        };
        let log = vec![
            forced(10, 8),
            FailoverEntry { late_tasks: 4, first_late_write: at(1), last_late_write: at(3), ..forced(11, 9) },
            FailoverEntry { writes_paused: lasting(1), ..forced(12, 0) },
            FailoverEntry { is_settled: false, ..forced(60, 0) },
        ];
        let rows = Vec::from_iter(
            Failovers::group(log).iter().map(|it| format!("{}: {}, {}", it.entries.len(), it.rto(), it.rpo())),
        );
        assert_eq!(
            rows,
            ["1: unknown, unknown until a is back", "1: 1.0 s, 0", "2: 9.0 s, 2.0 s of writes: 4 tasks arrived late"]
        );
    }
}
