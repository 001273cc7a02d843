//! Drills that the servers run by themselves. The schedules are replicated to all clusters; one host of the cluster that was
//! given a schedule runs its drills, with the code of `meridian drill run`.

use std::time::Duration;

use channel::Transport;
use documents::{
    document::{Document, Replicated},
    drill_schedules::MAX_SCHEDULES,
    temporary_moves::Renewals,
};
use environment::Clock;
use frontend::{DRILL_HEADER, OwnCall};
use futures_util::future::BoxFuture;
use metadata::Metadata;
use procedures::drills::{execution, sites::Sites, window::Window};
use proto::meridian::{
    drill::v1::{DrillPlan, DrillSchedule, DrillScheduleProgress, DrillSchedules},
    shares::v1::TemporaryMoves,
};
use replicator::{
    time::{Timestamp, duration},
    version::ClusterName,
};
use tokio::time::{sleep, timeout};
use tonic::{
    Request, Status,
    metadata::MetadataValue,
    service::{Routes, interceptor::InterceptedService},
};
use tracing::{info, warn};

/// Keeps the schedules, and runs this cluster's. Clones share all state.
#[derive(Clone)]
pub struct Scheduler {
    /// The schedules of drills.
    pub document: Document<DrillSchedules>,
    /// What the drills have moved.
    pub moves: Document<TemporaryMoves>,
    /// When this process has seen those moves renewed.
    pub renewals: Renewals,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The wall clock.
    pub clock: Clock,
}

impl Scheduler {
    pub(crate) async fn put(&self, asked: DrillSchedule, author: &str) -> Result<DrillSchedule, Status> {
        self.validate(&asked)?;
        let (now, cluster) = ((self.clock)(), self.metadata.clusters().own().name.to_string());
        let put = |all: &mut DrillSchedules| {
            let before = all.by_name.remove(&asked.name).unwrap_or_default();
            if is_in_progress(&before) && (!before.is_deleted || before.cluster == cluster) {
                return Err(Status::failed_precondition(format!("a drill of schedule {} is in progress", asked.name)));
            }
            if MAX_SCHEDULES <= all.by_name.values().filter(|it| !it.is_deleted).count() {
                return Err(Status::resource_exhausted(format!(
                    "there are {MAX_SCHEDULES} schedules; delete one first"
                )));
            }
            let created = now.max(before.create_time.map_or(now, |it| Timestamp::from(it) + Duration::from_millis(1)));
            let (create_time, author, cluster) = (Some(created.into()), author.into(), cluster.clone());
            let schedule = DrillSchedule {
                create_time,
                author,
                cluster,
                is_deleted: false,
                progress: None,
                next_time: None,
                ..asked.clone()
            };
            all.by_name.insert(asked.name.clone(), schedule.clone());
            Ok(schedule)
        };
        let schedule = self.document.change(put).await?;
        Ok(DrillSchedule { next_time: next_time(&schedule, now).map(Into::into), ..schedule })
    }

    /// The schedules, for operators.
    pub fn list(&self) -> DrillSchedules {
        let (mut all, now) = (DrillSchedules::clone(&self.document.get()), (self.clock)());
        all.by_name.retain(|_, it| !it.is_deleted);
        all.by_name.values_mut().for_each(|it| it.next_time = next_time(it, now).map(Into::into));
        all
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Status> {
        let delete = |all: &mut DrillSchedules| {
            let schedule = all.by_name.get_mut(name).filter(|it| !it.is_deleted);
            schedule.ok_or_else(|| Status::not_found(format!("there is no drill schedule {name:?}")))?.is_deleted =
                true;
            all.merge_copy(DrillSchedules::default());
            Ok(())
        };
        self.document.change(delete).await
    }

    fn validate(&self, schedule: &DrillSchedule) -> Result<(), Status> {
        let invalid = |text: &str| Err(Status::invalid_argument(text));
        let Some(plan) = &schedule.plan else { return invalid("plan is missing") };
        if !(1..=MAX_NAME_BYTES).contains(&schedule.name.len()) {
            return invalid(&format!("name must have 1 to {MAX_NAME_BYTES} bytes"));
        }
        if MAX_SCHEDULE_BYTES < prost::Message::encoded_len(schedule) {
            return invalid(&format!(
                "plan is larger than {MAX_SCHEDULE_BYTES} bytes; evacuate a cluster by a pattern instead"
            ));
        }
        if schedule.every.is_some_and(|every| duration(Some(&every)) < Duration::from_secs(1)) || schedule.times < 0 {
            return invalid("every must be at least a second, and times must not be negative");
        }
        if let Some(Err(problem)) = Some(&schedule.window).filter(|it| !it.is_empty()).map(|it| Window::parse(it)) {
            return invalid(&format!("window: {problem}"));
        }
        procedures::drills::execution::check_percent(plan)?;
        let DrillPlan { namespaces, evacuated_cluster, to_cluster, .. } = plan;
        if namespaces.is_empty() == evacuated_cluster.is_empty() {
            return invalid("plan must have either namespaces or an evacuated_cluster");
        }
        for (field, name) in [("evacuated_cluster", evacuated_cluster), ("to_cluster", to_cluster)] {
            if !name.is_empty()
                && !self.metadata.clusters().view().records.contains_key(&ClusterName::from(name.as_str()))
            {
                return Err(Status::not_found(format!("plan.{field}: there is no cluster {name:?}")));
            }
        }
        for name in namespaces {
            if !self.metadata.namespaces().resolve(name)?.is_on(&to_cluster.as_str().into()) {
                return invalid(&format!("plan.to_cluster: namespace {name} is not replicated to {to_cluster:?}"));
            }
        }
        Ok(())
    }

    /// Runs this cluster's drills, one at a time, for as long as the process runs.
    pub fn run(self, services: Routes) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut changes, here) = (self.document.subscribe(), self.metadata.clusters().own().name.to_string());
            loop {
                let (all, now) = (changes.borrow_and_update().clone(), (self.clock)());
                let due =
                    |it: &DrillSchedule| if is_in_progress(it) { Some(Timestamp::ZERO) } else { next_time(it, now) };
                let own = all.by_name.values().filter(|it| it.cluster == here);
                match own.filter_map(|it| Some((due(it)?, it))).min_by_key(|(due, _)| *due) {
                    None => _ = changes.changed().await,
                    Some((due, schedule)) if due <= now && self.document.is_owner() => {
                        if let Err(status) = self.run_once(schedule, &self.sites(&services)).await {
                            warn!(
                                schedule = schedule.name,
                                status = status.message(),
                                "cannot run a scheduled drill; retrying"
                            );
                            sleep(CHECK_INTERVAL).await;
                        }
                    }
                    Some((due, _)) => {
                        _ = timeout(due.since(now).clamp(MIN_WAIT, CHECK_INTERVAL), changes.changed()).await
                    }
                }
            }
        })
    }

    /// Runs the next drill, or ends the one whose host was lost.
    async fn run_once(&self, schedule: &DrillSchedule, sites: &Sites) -> Result<(), Status> {
        let mut progress = schedule.progress.clone().unwrap_or_default();
        let finding = if is_in_progress(schedule) {
            execution::recover(sites, &progress.last_drill_id).await?
        } else {
            let now = (self.clock)();
            let (last_time, last_drill_id) = (Some(now.into()), execution::new_id(now));
            progress = DrillScheduleProgress { started: progress.started + 1, last_time, last_drill_id, ..progress };
            if !self.advance(schedule, schedule.progress.as_ref(), &progress).await? {
                return Ok(());
            }
            info!(schedule = schedule.name, drill = progress.last_drill_id, "a scheduled drill starts");
            let (plan, by) = (
                schedule.plan.clone().unwrap_or_default(),
                format!("schedule {} of {}", schedule.name, schedule.author),
            );
            execution::run_unattended(sites, &plan, progress.last_drill_id.clone(), by).await
        };
        let ended = DrillScheduleProgress {
            ended: progress.started,
            last_finding: finding.chars().take(MAX_FINDING_CHARS).collect(),
            ..progress.clone()
        };
        self.advance(schedule, Some(&progress), &ended).await.map(drop)
    }

    /// Stores the progress of a schedule, unless another host has changed either.
    async fn advance(
        &self,
        schedule: &DrillSchedule,
        from: Option<&DrillScheduleProgress>,
        to: &DrillScheduleProgress,
    ) -> Result<bool, Status> {
        let advance = |all: &mut DrillSchedules| {
            let stored = all
                .by_name
                .get_mut(&schedule.name)
                .filter(|it| it.create_time == schedule.create_time && it.progress.as_ref() == from);
            Ok(stored
                .filter(|it| !it.is_deleted || is_in_progress(it))
                .map(|it| it.progress = Some(to.clone()))
                .is_some())
        };
        self.document.change(advance).await
    }

    pub(crate) fn sites(&self, services: &Routes) -> Sites {
        let view = self.metadata.clusters().view();
        let own = InterceptedService::new(services.clone(), |mut request: Request<()>| {
            request.extensions_mut().insert(OwnCall);
            mark(request)
        });
        let peers = view.peers.values().filter(|peer| peer.temporal.is_none());
        let peers = peers
            .map(|peer| (peer.name.to_string(), Transport::new(InterceptedService::new(peer.channel.clone(), mark))));
        Sites::new((view.current().to_string(), Transport::new(own)), peers, self.clock.clone())
    }
}

#[allow(clippy::unnecessary_wraps, reason = "it is an interceptor")]
fn mark(mut request: Request<()>) -> Result<Request<()>, Status> {
    request.metadata_mut().insert(DRILL_HEADER, MetadataValue::from_static("true"));
    request.metadata_mut().insert("caller-type", MetadataValue::from_static("operator"));
    Ok(request)
}

fn is_in_progress(schedule: &DrillSchedule) -> bool {
    schedule.progress.as_ref().is_some_and(|it| it.ended < it.started)
}

/// When the next drill starts. Drills that were missed are not made up for.
fn next_time(schedule: &DrillSchedule, now: Timestamp) -> Option<Timestamp> {
    let progress = schedule.progress.clone().unwrap_or_default();
    if schedule.is_deleted || (1..=progress.started).contains(&schedule.times) {
        return None;
    }
    let earliest = match progress.last_time {
        Some(last) => now.max(Timestamp::from(last) + duration(Some(&schedule.every?))),
        None => schedule.not_before.map_or(now, |it| now.max(it.into())),
    };
    Some(earliest + Window::parse(&schedule.window).map_or(Duration::ZERO, |window| window.opens_in(earliest)))
}

const MAX_NAME_BYTES: usize = 100;

const MAX_SCHEDULE_BYTES: usize = 12 << 10;

const MAX_FINDING_CHARS: usize = 500;

const MIN_WAIT: Duration = Duration::from_millis(250);

/// The clock may be set, and this host may become the owner.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use replicator::time::proto_duration;

    use super::*;

    fn hours(hours: i64) -> Timestamp {
        Timestamp::from_millis(hours * 3_600_000)
    }

    fn schedule(created: i64, started: i64, is_deleted: bool) -> DrillSchedule {
        let progress = (0 < started).then(|| DrillScheduleProgress {
            started,
            last_time: Some(hours(2).into()),
            ..Default::default()
        });
        DrillSchedule { create_time: Some(hours(created).into()), progress, is_deleted, ..DrillSchedule::default() }
    }

    #[test]
    fn the_next_drill_waits_for_its_interval_and_its_window() {
        let daily = DrillSchedule {
            every: Some(proto_duration(Duration::from_secs(86_400))),
            times: 2,
            ..schedule(0, 1, false)
        };
        assert_eq!(next_time(&schedule(0, 0, false), hours(3)), Some(hours(3)));
        assert_eq!(next_time(&schedule(0, 1, false), hours(3)), None);
        assert_eq!(next_time(&daily, hours(3)), Some(hours(26)));
        assert_eq!(next_time(&daily, hours(99)), Some(hours(99)));
        assert_eq!(
            next_time(&DrillSchedule { window: "05:00-06:00".into(), ..daily.clone() }, hours(3)),
            Some(hours(29))
        );
        assert_eq!(next_time(&DrillSchedule { times: 1, ..daily }, hours(3)), None);
    }

    #[test]
    fn copies_merge_in_any_order() {
        let copy = |schedule| DrillSchedules { by_name: [("nightly".into(), schedule)].into() };
        for (one, other, merged) in
            [((1, 2, false), (1, 1, true), (1, 2, true)), ((1, 5, true), (2, 0, false), (2, 0, false))]
        {
            let [one, other, merged] =
                [one, other, merged].map(|(created, started, is_deleted)| copy(schedule(created, started, is_deleted)));
            for (mut ours, theirs) in [(one.clone(), other.clone()), (other, one)] {
                ours.merge_copy(theirs);
                assert_eq!(ours, merged);
            }
        }
    }
}
