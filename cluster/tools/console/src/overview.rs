//! The first page: whether anything is down, where the traffic is, what is at risk, and what to press. Also the page of the full
//! diagnosis.

use std::cmp::Reverse;

use askama::Template;
use futures_util::future::join;
use proto::meridian::{
    doctor::v1::{DiagnoseRequest, Finding, Remedy, Severity, doctor_service_client::DoctorServiceClient},
    evacuation::v1::{ListEvacuationsRequest, evacuation_service_client::EvacuationServiceClient},
    quorum::v1::{GetQuorumResponse, Mode, Policy},
};
use replicator_types::{namespace::Holds, time::Timestamp};
use reports::{text::plural, time::format_duration};
use tonic::Status;

use super::{
    canaries,
    channel::UserChannel,
    demo::Panel,
    deployment::{Deployment, Placement, governed},
    failover_log,
    map::{Map, Site},
    readiness::Protection,
    sites::{Card, sites},
    traffic::{Traffic, describe_lag, format_rate},
    view::{Level, View, render},
};
use crate::request::{PageRequest, encoded};

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    own: &'a str,
    verdict: (Level, String),
    critical: String,
    /// The first warnings, and the others with their number.
    warnings: String,
    more_warnings: (String, usize),
    demo: Option<Panel>,
    canaries: Vec<String>,
    figures: [Figure; 4],
    map: String,
    cards: Vec<Card<'a>>,
    witnesses: Vec<&'a Site>,
    quorum: Option<String>,
    rows: Vec<Row<'a>>,
    /// The number of matching namespaces, and the numbers of the previous and next pages.
    count: usize,
    before: Option<usize>,
    after: Option<usize>,
    filter: &'a str,
    failovers: String,
}

/// One of the numbers at the top of the page.
struct Figure {
    label: &'static str,
    value: String,
    note: String,
    level: Level,
}

struct Row<'a> {
    namespace: &'a Placement,
    availability: (Level, &'static str, String),
    protection: Protection,
    rate: String,
    /// The colour and the percentage of each share.
    bar: Vec<(usize, usize)>,
    has_canary: bool,
    is_held: bool,
    mode: Mode,
}

#[derive(Template)]
#[template(path = "findings.html")]
pub(super) struct Findings<'a>(pub(super) &'a [Finding]);

impl Findings<'_> {
    fn level(finding: &Finding) -> Level {
        if finding.severity() == Severity::Critical { Level::Critical } else { Level::Warning }
    }

    /// The link and the label of the button that mends a finding.
    fn remedy(finding: &Finding) -> Option<(String, String)> {
        let (cluster, path) = (&finding.cluster, format!("/console/clusters/{}", encoded(&finding.cluster)));
        match finding.remedy() {
            Remedy::Unspecified => None,
            Remedy::Evacuate => Some((format!("{path}/evacuate"), format!("Evacuate {cluster}…"))),
            Remedy::FailBack => Some((format!("{path}/failback"), format!("Fail back to {cluster}…"))),
            Remedy::Watch => Some((path, "Show progress".into())),
        }
    }
}

/// The first page.
pub(super) async fn show(
    channel: UserChannel,
    page_request: &PageRequest,
    now: Timestamp,
    demo: Option<Panel>,
) -> Result<View, Status> {
    let (filter, page) =
        (page_request.field("filter"), page_request.field("page").parse::<usize>().unwrap_or(1).clamp(1, MAX_PAGE));
    let (seen, traffic) = join(Deployment::fetch(&channel), Traffic::fetch(&channel)).await;
    let (seen, all) = (seen?, Placement::list(&channel).await?);
    let log = failover_log::fetch(&channel).await.unwrap_or_default();
    let evacuations =
        EvacuationServiceClient::new(channel).list_evacuations(ListEvacuationsRequest {}).await?.into_inner();
    let sites = sites(&seen, &evacuations);
    let (witnesses, clusters): (Vec<_>, Vec<_>) = sites.iter().partition(|site| site.is_witness);
    let mut cards = Vec::from_iter(clusters.into_iter().map(|it| Card::of(it, (&seen, &traffic), &all, &evacuations)));
    cards.sort_by_key(|card| &card.site.name);
    let mut rows = Vec::from_iter(all.iter().map(|namespace| Row::of(namespace, &seen, &traffic, now)));
    let figures = [traffic_figure(&cards, &traffic), served_figure(&rows), protected_figure(&rows), lag_figure(&cards)];
    rows.retain(|row| row.namespace.name.contains(filter));
    rows.sort_by_key(|row| Reverse((row.availability.0, row.has_canary, row.protection.level)));
    let (critical, warnings) =
        seen.findings.split_at(seen.findings.partition_point(|it| Findings::level(it) == Level::Critical));
    let (warnings, more) = warnings.split_at(warnings.len().min(MAX_WARNINGS));
    let running = seen.placements.values().filter_map(|it| it.canary.as_ref());
    let overview = Overview {
        own: &seen.own,
        verdict: verdict(&seen, &all),
        critical: render(&Findings(critical))?,
        warnings: render(&Findings(warnings))?,
        more_warnings: (render(&Findings(more))?, more.len()),
        demo,
        canaries: running.clone().take(MAX_CANARIES).map(canaries::panel).collect::<Result<_, _>>()?,
        figures,
        map: render(&Map::of(&sites))?,
        cards,
        witnesses,
        quorum: Some(&seen.quorum).filter(|it| !it.members.is_empty()).map(quorum),
        before: (page > 1).then(|| page - 1),
        after: (page * PAGE < rows.len()).then_some(page + 1),
        count: rows.len(),
        rows: rows.into_iter().skip((page - 1) * PAGE).take(PAGE).collect(),
        filter,
        failovers: failover_log::table(
            &failover_log::group(log),
            &seen.quorum,
            &Vec::from_iter(running),
            MAX_FAILOVERS,
        )?,
    };
    View::live("Overview", &overview)
}

impl<'a> Row<'a> {
    fn of(namespace: &'a Placement, seen: &Deployment, traffic: &Traffic, now: Timestamp) -> Self {
        Self {
            namespace,
            availability: seen.availability(&namespace.name),
            protection: Protection::of(seen, traffic, namespace),
            rate: format_rate(traffic.of_namespace(seen, namespace)),
            bar: seen.share_bar(&namespace.name),
            has_canary: seen.placements.get(&namespace.name).is_some_and(|it| it.canary.is_some()),
            is_held: Holds(&namespace.data).in_force(now).next().is_some(),
            mode: governed(&seen.quorum, &namespace.name)
                .and_then(|it| it.policy.as_ref())
                .map_or(Mode::Unspecified, Policy::mode),
        }
    }
}

fn verdict(seen: &Deployment, all: &[Placement]) -> (Level, String) {
    // A soft deletion is no outage, and has a warning of its own.
    let service = all.iter().filter(|it| !it.is_soft_deleted).map(|it| seen.availability(&it.name).0);
    let levels = seen.findings.iter().map(Findings::level).chain(service);
    (levels.max().unwrap_or(Level::Good), seen.headline.clone())
}

fn traffic_figure(cards: &[Card<'_>], traffic: &Traffic) -> Figure {
    let rates = Vec::from_iter(cards.iter().map(|card| (&card.site.name, traffic.of_cluster(&card.site.name))));
    let total = rates.iter().filter_map(|(_, rate)| *rate).reduce(|sum, rate| sum + rate);
    let is_complete = rates.iter().all(|(_, rate)| rate.is_some());
    let parts = Vec::from_iter(rates.iter().filter_map(|(name, rate)| match (*rate, total) {
        (Some(rate), _) if rate <= 0.0 => None,
        (Some(rate), Some(total)) if is_complete => Some(format!("{:.0} % in {name}", 100.0 * rate / total)),
        (rate, _) => Some(format!("{} in {name}", format_rate(rate))),
    }));
    let note = if parts.is_empty() { "no worker starts a task".into() } else { parts.join(", ") };
    Figure { label: "Tasks per second", value: format_rate(total), note, level: Level::Good }
}

fn served_figure(rows: &[Row<'_>]) -> Figure {
    let levels = || rows.iter().filter(|row| !row.namespace.is_soft_deleted).map(|row| row.availability.0);
    let count = |level| levels().filter(|it| *it == level).count();
    let split = rows.iter().filter(|row| row.namespace.shares.is_some()).count();
    let canaries = rows.iter().filter(|row| row.has_canary).count();
    let notes = [
        (count(Level::Critical), "down"),
        (count(Level::Warning), "unknown"),
        (rows.len() - levels().count(), "soft-deleted"),
        (split, "split"),
        (canaries, "with a canary"),
    ];
    Figure {
        label: "Namespaces served",
        value: format!("{} of {}", count(Level::Good), rows.len()),
        note: counts(&notes).unwrap_or_else(|| "each in one cluster".into()),
        level: levels().max().unwrap_or(Level::Good),
    }
}

fn protected_figure(rows: &[Row<'_>]) -> Figure {
    let protected = rows.iter().filter(|row| row.protection.level == Some(Level::Good)).count();
    let words = ["unprotected", "no standby", "lagging", "unknown", "zero RPO", "replicated", "not replicated"];
    let notes = words.map(|word| {
        let label = match word {
            "no standby" => "without a standby",
            "zero RPO" => "with zero RPO",
            "replicated" => "asynchronous",
            word => word,
        };
        (rows.iter().filter(|row| row.protection.word == word).count(), label)
    });
    Figure {
        label: "Protected",
        value: format!("{protected} of {}", rows.len()),
        note: counts(&notes).unwrap_or_default(),
        level: rows.iter().filter_map(|row| row.protection.level).max().unwrap_or(Level::Good),
    }
}

fn lag_figure(cards: &[Card<'_>]) -> Figure {
    let standbys = Vec::from_iter(cards.iter().filter_map(|card| Some((&card.site.name, card.lag?))));
    let (value, note, level) = match standbys.iter().max_by_key(|(_, lag)| (lag.is_none(), *lag)) {
        None => ("none".into(), "no cluster is a standby".into(), Level::Good),
        Some((_, None)) => {
            let names = Vec::from_iter(standbys.iter().filter(|(_, lag)| lag.is_none()).map(|(name, _)| name.as_str()));
            ("unknown".into(), format!("for {}", names.join(", ")), Level::Warning)
        }
        Some((_, Some(lag))) if lag.is_zero() => {
            (format_duration(*lag), format!("{} up to date", plural(standbys.len(), "standby")), Level::Good)
        }
        Some((name, Some(lag))) => (format_duration(*lag), format!("in {name}"), describe_lag(Some(*lag)).0),
    };
    Figure { label: "Highest lag", value, note, level }
}

/// The counts above zero, each with its label.
fn counts(all: &[(usize, &str)]) -> Option<String> {
    let parts =
        Vec::from_iter(all.iter().filter(|(count, _)| 0 < *count).map(|(count, label)| format!("{count} {label}")));
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn quorum(state: &GetQuorumResponse) -> String {
    let members = Vec::from_iter(state.members.iter().map(|member| member.name.as_str())).join(", ");
    let lease = if state.lease.is_some() { " This cluster has a lease." } else { "" };
    match (state.leader.is_empty(), state.decisions.as_ref().is_some_and(|it| it.is_paused)) {
        (true, _) => format!("Quorum of {members}: no leader, so no decisions can be made."),
        (false, true) => format!("Quorum of {members}: automatic failover is paused."),
        (false, false) => format!("Quorum of {members}, led by {}.{lease}", state.leader),
    }
}

#[derive(Template)]
#[template(path = "doctor.html")]
struct Doctor {
    level: Level,
    findings: String,
    count: usize,
    namespaces: usize,
}

/// The page that says whether a failover would work.
pub(super) async fn doctor(channel: UserChannel) -> Result<View, Status> {
    let diagnosis = DoctorServiceClient::new(channel).diagnose(DiagnoseRequest::default()).await?.into_inner();
    let (count, namespaces) = (diagnosis.findings.len(), diagnosis.replicated_namespaces.len());
    View::fixed(
        "Would a failover work?",
        &Doctor {
            level: diagnosis.findings.first().map_or(Level::Good, Findings::level),
            findings: render(&Findings(&diagnosis.findings))?,
            count,
            namespaces,
        },
    )
}

/// Namespaces per page.
const PAGE: usize = 50;
const MAX_PAGE: usize = 1 << 20;

/// How many of each the first page shows, so that the namespaces stay within reach.
const MAX_WARNINGS: usize = 4;
const MAX_CANARIES: usize = 3;
const MAX_FAILOVERS: usize = 5;
