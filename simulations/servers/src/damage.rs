//! Damages rows under running servers, and does what an operator does about that.

use std::{sync::Arc, time::Duration};

use futures_util::TryStreamExt as _;
use prost::Message as _;
use proto::meridian::verification::v1::{
    CheckRunsRequest, Remedy, RepairRunRequest, RunName, Scrubs, verification_service_client::VerificationServiceClient,
};
use replicator::{ids::RunKey, workflow::MutableState};
use scenario::Harm;
use simulations::{damage::Damage, random::Random};
use tokio::time::{Instant, sleep};

use crate::{
    callers::Callers,
    client::NAMESPACE,
    ledger::Ledger,
    operator::name,
    store::{Storage, Tables},
};

/// Damages one of a cluster's runs that every cluster has whole, if there is one.
pub(crate) fn inflict(disks: &[Arc<Storage>], cluster: usize, damage: Damage, random: &mut Random, ledger: &Ledger) {
    let mut all = Vec::from_iter(disks.iter().map(|disk| disk.tables()));
    let digest = |tables: &Tables, run: &RunKey| {
        let is_intact = tables.rows.damage.ever.keys().all(|damaged| damaged.workflow != run.workflow);
        let state = MutableState::decode(tables.rows.run(run)?).ok()?;
        (is_intact && state.local.buffered.is_empty()).then(|| state.digest())
    };
    let is_copied =
        |run: &&RunKey| all.iter().all(|it| digest(it, run).is_some() && digest(it, run) == digest(&all[0], run));
    let runs = Vec::from_iter(all[cluster].rows.runs().filter(is_copied).cloned());
    let Some(run) = runs.get(random.index(runs.len().max(1))) else { return };
    let rows = &mut all[cluster].rows;
    let (stored, earlier) = (rows.run(run).expect("it is stored"), rows.earlier(run));
    if rows.damage.inflict(&stored, damage, earlier) {
        ledger.count("fault: row damaged");
        ledger.note(format!("{damage:?} in {}: {} (run {})", name(cluster), run.workflow.workflow, run.run));
    }
}

/// Carries out a scenario's step. The cluster is down, and may build on a rollback when it starts, so the rows themselves go back.
pub(crate) fn inflict_wanted(
    tables: &mut Tables,
    wanted: &scenario::Damage,
    backup: Option<&Tables>,
) -> Result<(), String> {
    let rows = &mut tables.rows;
    let runs = rows.runs().filter(|run| wanted.workflow.as_ref().is_none_or(|id| run.workflow.workflow.as_str() == id));
    let mut runs = Vec::from_iter(runs.filter(|run| !rows.is_damaged(run)).filter_map(|run| rows.run(run)));
    runs.sort_by_cached_key(|stored| !MutableState::decode(stored.clone()).is_ok_and(|state| state.is_open()));
    let damage = match wanted.how {
        Harm::ChangeRecord => Damage::ChangeRecord,
        Harm::ChangeItem => Damage::ChangeItem,
        Harm::ChangeEvents => Damage::ChangeEvents,
        Harm::DropItem => Damage::DropItem,
        Harm::DropTask => Damage::DropTask,
        Harm::RollBack => Damage::RollBack,
    };
    let is_damaged = runs.iter().any(|stored| match backup.and_then(|it| it.rows.run(&stored.run)) {
        Some(earlier) if damage == Damage::RollBack && earlier.record != stored.record => {
            rows.replace_rows(earlier);
            true
        }
        _ => rows.damage.inflict(stored, damage, None),
    });
    is_damaged.then_some(()).ok_or_else(|| format!("{} has no run that can be damaged that way", wanted.cluster))
}

/// Has every cluster check all its stored data. A cluster then repairs by itself what a peer proves. If only a buffer may be lost,
/// the operator accepts the peer's copy.
pub(crate) async fn check_and_accept(callers: &Callers, disks: &[Arc<Storage>]) {
    for (cluster, disk) in disks.iter().enumerate() {
        let mut client = VerificationServiceClient::new(callers.channel(cluster, cluster));
        if let Ok(responses) = client.check_runs(CheckRunsRequest { namespace: NAMESPACE.into() }).await {
            _ = responses.into_inner().try_collect::<Vec<_>>().await;
        }
        let findings = findings(&disk.tables(), cluster);
        for finding in findings.into_iter().filter(|it| it.obstacle.contains("may lack signals")) {
            let run = Some(RunName { workflow_id: finding.workflow_id, run_id: finding.run_id });
            let remedy = Remedy::Accept.into();
            _ = client.repair_run(RepairRunRequest { namespace: NAMESPACE.into(), run, remedy, compare: true }).await;
        }
    }
}

/// Checks until no row is damaged any more.
pub(crate) async fn until_repaired(callers: &Callers, disks: &[Arc<Storage>]) {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    loop {
        check_and_accept(callers, disks).await;
        sleep(CHECK_INTERVAL).await;
        let damaged = |disk: &Arc<Storage>| {
            let rows = &disk.tables().rows;
            rows.runs().find(|run| rows.is_damaged(run)).cloned()
        };
        let Some(run) = disks.iter().find_map(damaged) else { return };
        if deadline < Instant::now() {
            let found =
                Vec::from_iter(disks.iter().enumerate().map(|(cluster, disk)| findings(&disk.tables(), cluster)));
            let text =
                format!("{} is still damaged (run {}); the findings are {found:?}", run.workflow.workflow, run.run);
            return callers.ledger.report_violation("damage is repaired while a peer has the run", text);
        }
    }
}

/// No cluster may have found damage in a run that had none.
pub(crate) fn check_findings(disks: &[Arc<Storage>], ledger: &Ledger) {
    for (cluster, disk) in disks.iter().enumerate() {
        let tables = disk.tables();
        // The runs of a workflow may share a damaged batch.
        let is_true = |id: &str| tables.rows.damage.ever.keys().any(|run| run.workflow.workflow.as_str() == id);
        if let Some(finding) = findings(&tables, cluster).into_iter().find(|it| !is_true(&it.workflow_id)) {
            ledger.report_violation("only damage is reported as damage", format!("{finding:?}"));
        }
    }
}

fn findings(tables: &Tables, cluster: usize) -> Vec<proto::meridian::verification::v1::Damage> {
    let scrubs = tables.document("scrubs").and_then(|bytes| Scrubs::decode(bytes).ok()).unwrap_or_default();
    scrubs.damage.into_iter().filter(|it| it.cluster == name(cluster)).collect()
}

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
