//! The first page: whether anything is down, what is at risk, and what to press. Also the page of the full diagnosis.

use askama::Template;
use proto::meridian::{
    doctor::v1::{
        ClusterHealth, ClusterState, DiagnoseRequest, Finding, Remedy, Severity,
        doctor_service_client::DoctorServiceClient,
    },
    evacuation::v1::{Evacuations, ListEvacuationsRequest, evacuation_service_client::EvacuationServiceClient},
    quorum::v1::{GetQuorumResponse, Mode, Policy},
};
use replicator_types::time::duration;
use reports::{text::plural, time::format_duration};
use tonic::Status;

use super::{
    channel::UserChannel,
    demo::Panel,
    deployment::{Deployment, Placement, governed},
    map::{Map, Site},
    view::{Level, View, render},
};
use crate::request::{PageRequest, encoded};

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    verdict: (Level, String),
    findings: String,
    demo: Option<Panel>,
    map: String,
    sites: Vec<(&'a Site, Details)>,
    quorum: Option<String>,
    rows: Vec<Row<'a>>,
    /// The number of matching namespaces, and the numbers of the previous and next pages.
    count: usize,
    before: Option<usize>,
    after: Option<usize>,
    filter: &'a str,
}

/// What the list beside the map says of a site.
struct Details {
    text: String,
    can_evacuate: bool,
    can_fail_back: bool,
    was_evacuated: bool,
}

struct Row<'a> {
    namespace: &'a Placement,
    availability: (Level, &'static str, String),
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
    demo: Option<Panel>,
) -> Result<View, Status> {
    let (filter, page) =
        (page_request.field("filter"), page_request.field("page").parse::<usize>().unwrap_or(1).clamp(1, MAX_PAGE));
    let (seen, all) = (Deployment::fetch(&channel).await?, Placement::list(&channel).await?);
    let evacuations =
        EvacuationServiceClient::new(channel).list_evacuations(ListEvacuationsRequest {}).await?.into_inner();
    let rows = all.iter().filter(|it| it.name.contains(filter)).map(|namespace| Row {
        namespace,
        availability: seen.availability(&namespace.name),
        mode: governed(&seen.quorum, &namespace.name)
            .and_then(|it| it.policy.as_ref())
            .map_or(Mode::Unspecified, Policy::mode),
    });
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| std::cmp::Reverse(row.availability.0));
    let sites = sites(&seen, &evacuations);
    let overview = Overview {
        verdict: verdict(&seen, &all),
        findings: render(&Findings(&seen.findings))?,
        demo,
        map: render(&Map::of(&sites))?,
        sites: sites.iter().map(|site| (site, details(site, &seen, &all, &evacuations))).collect(),
        quorum: Some(&seen.quorum).filter(|it| !it.members.is_empty()).map(quorum),
        before: (page > 1).then(|| page - 1),
        after: (page * PAGE < rows.len()).then_some(page + 1),
        count: rows.len(),
        rows: rows.into_iter().skip((page - 1) * PAGE).take(PAGE).collect(),
        filter,
    };
    View::live("Overview", &overview)
}

fn verdict(seen: &Deployment, all: &[Placement]) -> (Level, String) {
    let levels = seen.findings.iter().map(Findings::level).chain(all.iter().map(|it| seen.availability(&it.name).0));
    (levels.max().unwrap_or(Level::Good), seen.headline.clone())
}

/// The clusters, starting with this one, and the witnesses.
fn sites(seen: &Deployment, evacuations: &Evacuations) -> Vec<Site> {
    let others = seen.status.clusters.iter().map(|it| &it.cluster_name).filter(|name| **name != seen.own);
    let clusters = [&seen.own].into_iter().chain(others).map(|name| {
        let is_evacuated = evacuations.by_cluster.get(name).is_some_and(|it| it.is_cluster_evacuated);
        let has_fault = seen.quorum.members.iter().any(|it| it.name == *name && !it.trouble.is_empty());
        let (level, state) = match seen.cluster(name).map(ClusterHealth::state) {
            None => (Level::Warning, "unknown"),
            Some(ClusterState::Unspecified) => (Level::Critical, "silent"),
            Some(ClusterState::OtherDatabase) => (Level::Critical, "other data"),
            Some(state) if has_fault || state == ClusterState::Faulty => (Level::Critical, "faulty"),
            _ if is_evacuated => (Level::Warning, "evacuated"),
            _ => (Level::Good, "up"),
        };
        Site {
            name: name.clone(),
            is_witness: false,
            level,
            state: state.into(),
            link: (*name != seen.own).then(|| seen.link(name)),
        }
    });
    let witnesses = seen.quorum.decisions.iter().flat_map(|it| &it.members).filter(|it| it.is_witness).map(|witness| {
        let heard = seen
            .quorum
            .members
            .iter()
            .find(|it| it.name == witness.name)
            .and_then(|it| it.heard)
            .map(|ago| duration(Some(&ago)));
        let (level, state, link) = match heard {
            Some(ago) if ago.as_secs() < MAX_SILENCE_SECONDS => (Level::Good, "up", "voting".to_owned()),
            Some(ago) => (Level::Critical, "silent", format!("heard {} ago", format_duration(ago))),
            None => (Level::Critical, "silent", "unreachable".to_owned()),
        };
        Site { name: witness.name.clone(), is_witness: true, level, state: state.into(), link: Some((level, link)) }
    });
    clusters.chain(witnesses).collect()
}

fn details(site: &Site, seen: &Deployment, all: &[Placement], evacuations: &Evacuations) -> Details {
    let (name, active) = (&site.name, Vec::from_iter(all.iter().filter(|it| it.active == site.name)));
    let temporal = seen.peer(name).and_then(|peer| peer.temporal.as_ref());
    let parts = [
        Some(if site.is_witness {
            "witness".to_owned()
        } else {
            format!("active for {}", plural(active.len(), "namespace"))
        }),
        temporal.map(|it| format!("Temporal {}", it.server_version)),
        seen.silence(name).or_else(|| site.link.as_ref().map(|(_, text)| text.clone())),
        (*name == seen.own).then(|| "serving this page".to_owned()),
    ];
    Details {
        text: Vec::from_iter(parts.into_iter().flatten()).join(", "),
        can_evacuate: seen.cluster(name).is_some_and(|it| it.can_evacuate),
        can_fail_back: seen.cluster(name).is_some_and(|it| it.can_fail_back),
        was_evacuated: evacuations.by_cluster.contains_key(name),
    }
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
const MAX_SILENCE_SECONDS: u64 = 5;
