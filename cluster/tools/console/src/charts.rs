//! The charts of the last hour or day, and what past failovers have cost.

use std::collections::BTreeSet;

use askama::Template;
use proto::meridian::{
    drill::v1::{ListDrillsRequest, drill_service_client::DrillServiceClient},
    timeline::v1::{ListSamplesRequest, Sample, timeline_service_client::TimelineServiceClient},
};
use serde_json::{Value, json};
use tonic::Status;

use super::{channel::UserChannel, deployment, failover_log, view::View};

#[derive(Template)]
#[template(path = "charts.html")]
struct Charts {
    is_day: bool,
    charts: Vec<Chart>,
    failovers: String,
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
    let series = client.list_samples(ListSamplesRequest { is_day, ..Default::default() }).await?.into_inner();
    let failovers = failover_log::group(failover_log::fetch(&channel).await?);
    let table = failover_log::table(&failovers, &deployment::quorum(&channel).await, &[], MAX_FAILOVERS)?;
    let drills = DrillServiceClient::new(channel).list_drills(ListDrillsRequest {}).await?.into_inner().drills;
    let marks = failovers
        .iter()
        .take(MAX_FAILOVERS)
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
    Ok(View { top: top.into(), ..View::live("Charts", &Charts { is_day, charts, failovers: table })? })
}

fn real(count: i64) -> f64 {
    u32::try_from(count).unwrap_or(u32::MAX).into()
}

const MAX_FAILOVERS: usize = 100;
