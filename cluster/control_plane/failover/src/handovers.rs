//! The handovers in progress, and the driver that runs each of them.

use std::{sync::Arc, time::Duration};

use environment::{Clock, Spawner};
use metadata::Metadata;
use multi_host::{
    AllShards,
    handover_inboxes::{Event, RunningHandovers},
};
use observability::metrics::Metrics;
use proto::meridian::placement::v1::Purpose;
use quorum_driver::{Author, FailoverKind, Quorum};
use replicator::{
    ids::NamespaceId,
    io::HandoverProgress,
    namespace::{
        Change, Federation, Handover, HandoverParams, Namespace, Outcome, Refusal, Step,
        handover::{Stage, change},
    },
    placement::{IdSet, VersionMap},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};
use takeover_readiness::{Inspector, requirements::Waivers};
use tokio::sync::{mpsc, watch};

use crate::log::FailoverRecorder;

/// The parameters of a handover.
#[derive(Clone)]
struct HandoverContext {
    /// The view of the moving workflows as it was when the handover began.
    namespace: Arc<Namespace>,
    terms: HandoverParams,
    /// What the target cluster is allowed to lack.
    waivers: Waivers,
    /// Who requested the handover.
    author: Author,
    purpose: Purpose,
}

/// Drives handover state machines: feeds them events and executes their steps.
#[derive(Clone)]
pub struct Driver {
    /// The handovers that this host drives.
    pub running: RunningHandovers,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The shards of all hosts.
    pub shards: AllShards,
    /// The cluster's metrics.
    pub metrics: Metrics,
    /// Records what each failover has cost.
    pub log: FailoverRecorder,
    /// The wall clock.
    pub clock: Clock,
    /// Spawns background tasks.
    pub spawn: Spawner,
    /// Decides the active cluster of the namespaces that it governs.
    pub quorum: Quorum,
    /// Whether workers of this cluster get the tasks of a namespace that is active elsewhere.
    pub forwards_polls: bool,
}

impl Driver {
    /// Checks the readiness of clusters.
    pub(crate) fn inspector(&self) -> Inspector<'_> {
        Inspector { metadata: &self.metadata, shards: &self.shards }
    }

    /// Starts a handover; `None` if one is already in progress. The handover continues even if the receiver is dropped.
    pub(super) fn begin(
        &self,
        namespace: &Arc<Namespace>,
        terms: HandoverParams,
        waivers: Waivers,
        (author, purpose): (Author, Purpose),
    ) -> Option<watch::Receiver<Stage>> {
        let events = self.running.begin(namespace.id)?;
        let handover = Handover::new((self.clock)(), terms.clone());
        let (stage, seen) = watch::channel(handover.stage());
        let (driver, context) =
            (self.clone(), HandoverContext { namespace: namespace.clone(), terms, waivers, author, purpose });
        (self.spawn)(Box::pin(async move {
            let outcome = driver.drive(handover, &context, events, &stage).await;
            let (namespace, to) = (&context.namespace, &context.terms.to);
            driver.log.on_handover(namespace, &context.terms.ids, to, &outcome, &context.author);
            driver.running.end(namespace.id);
            tracing::info!(namespace = namespace.name, %to, outcome = crate::wire::describe_outcome(&outcome), "handover finished");
            driver.metrics.handover(&namespace.name, to, &outcome);

            stage.send_replace(Stage::Finished(outcome));
        }));
        Some(seen)
    }

    async fn drive(
        &self,
        mut handover: Handover,
        context: &HandoverContext,
        mut events: mpsc::UnboundedReceiver<Event>,
        stage: &watch::Sender<Stage>,
    ) -> Outcome {
        loop {
            while let Some(step) = handover.poll_step() {
                self.execute(step, context);
            }
            match handover.stage() {
                Stage::Finished(outcome) => return outcome,
                now => _ = stage.send_replace(now),
            }
            let due = handover.poll_timeout();
            let sleep = async {
                match due {
                    Some(due) => tokio::time::sleep(due.sleep_duration((self.clock)())).await,
                    None => std::future::pending().await,
                }
            };
            let catches_up = matches!(handover.stage(), Stage::CatchingUp(_));
            tokio::select! {
                biased;
                Some(event) = events.recv() => handle(&mut handover, &context.terms.ids, (self.clock)(), event),
                () = sleep => handover.handle_timeout((self.clock)()),
                // A shard that has moved to another host in the meantime does not know that it must report.
                () = tokio::time::sleep(REWATCH_INTERVAL), if catches_up && self.shards.hosts.is_some() => {
                    self.shards.watch_handover(context.namespace.id, &context.terms.to);
                }
            }
        }
    }

    fn execute(&self, step: Step, context: &HandoverContext) {
        let (id, ids) = (context.namespace.id, context.terms.ids.clone());
        let (to, version) = (context.terms.to.clone(), context.terms.version);
        let is_decided_elsewhere = self.quorum.controls_failover(id);
        match step {
            Step::Switch { before } if is_decided_elsewhere => self.fail_over_via_quorum(context, to, Some(before)),
            Step::TakeBack { version } if is_decided_elsewhere && self.quorum.is_accepted(id, &ids, version) => {
                self.running.inbox(id).into_iter().for_each(|inbox| _ = inbox.send(Event::TakeBackRefused));
            }
            Step::TakeBack { .. } if is_decided_elsewhere => {
                let here = self.metadata.clusters().view().current().clone();
                self.fail_over_via_quorum(context, here, None);
            }
            Step::Watch => self.shards.watch_handover(id, &to),
            Step::PauseWrites { until } => {
                self.write(context, move |old, _, all| change::pause_writes(old, &ids, &to, version, until, all));
            }
            Step::Switch { before } => {
                self.write(context, move |old, now, all| change::switch(old, &ids, &to, version, now, before, all));
            }
            Step::Release => self.write(context, |old, _, _| Ok(change::release(old))),
            Step::TakeBack { version } => {
                self.write(context, move |old, now, all| change::take_back(old, &ids, version, now, all));
            }
            Step::CheckTarget => {
                let Some(inbox) = self.running.inbox(id) else { return };
                let (driver, context) = (self.clone(), context.clone());
                (self.spawn)(Box::pin(async move {
                    // The handover may be over.
                    let report = |blockers| _ = inbox.send(Event::TargetReadiness(Err(blockers)));
                    let inspector = driver.inspector();
                    tokio::select! {
                        biased;
                        () = inspector.wait_until_ready(&context.namespace, &to, &context.waivers, report) => {
                            let _ = inbox.send(Event::TargetReadiness(Ok(())));
                        }
                        () = inbox.closed() => {}
                    }
                }));
            }
            Step::Confirm { version } => {
                let Some(inbox) = self.running.inbox(id) else { return };
                let driver = self.clone();
                (self.spawn)(Box::pin(async move {
                    tokio::select! {
                        biased;
                        () = driver.confirmed((id, &ids), &to, version, is_decided_elsewhere) => {
                            // The handover may be over.
                            let _ = inbox.send(Event::Confirmed);
                        }
                        // The handover is over.
                        () = inbox.closed() => {}
                    }
                }));
            }
        }
    }

    /// Waits until the new side is known to be active.
    async fn confirmed(
        &self,
        (id, ids): (NamespaceId, &IdSet),
        to: &ClusterName,
        version: FailoverVersion,
        is_governed: bool,
    ) {
        if is_governed {
            self.quorum.wait_until_accepted(id, ids, version).await;
        }
        // A cluster that has a share already accepts further IDs without a log entry.
        if !is_governed || !ids.is_all() {
            self.metadata.confirmed(id, to, &VersionMap::uniform(version).only(ids)).await;
        }
    }

    /// Has the quorum fail the workflows over. `paused_until`: this cluster is the active one, and writes nothing
    /// before that time.
    fn fail_over_via_quorum(&self, context: &HandoverContext, to: ClusterName, paused_until: Option<Timestamp>) {
        let Some(inbox) = self.running.inbox(context.namespace.id) else { return };
        let (quorum, namespaces, id) = (self.quorum.clone(), self.metadata.namespaces().clone(), context.namespace.id);
        let (author, clock, ids) = (context.author.clone(), self.clock.clone(), context.terms.ids.clone());
        // Taking a move back undoes it.
        let purpose = match (context.purpose, paused_until) {
            (Purpose::Temporary, None) => Purpose::Return,
            (Purpose::Return, None) => Purpose::Temporary,
            (purpose, _) => purpose,
        };
        (self.spawn)(Box::pin(async move {
            let request = (author.as_str(), purpose);
            let Some(mut namespace) = namespaces.get_by_id(id) else { return };
            let result = match paused_until {
                Some(until) => quorum.hand_over((&namespace, &ids), &to, request, || clock() < until).await,
                None => quorum.fail_over((&namespace, &ids), &to, request, FailoverKind::TakeBack).await,
            };
            if let Ok(version) = result {
                while namespace.placement.version_of(&ids) < version {
                    let Some(changed) = namespaces.changed(&namespace).await else { return };
                    namespace = changed;
                }
            }
            // The handover may be over.
            let _ = inbox.send(Event::Written(result.map_err(|status| status.message().to_owned())));
        }));
    }

    fn write(
        &self,
        context: &HandoverContext,
        decide: impl Fn(&Namespace, Timestamp, &Federation) -> Result<Change, Refusal> + Send + 'static,
    ) {
        let Some(inbox) = self.running.inbox(context.namespace.id) else { return };
        let (namespaces, name, ids) =
            (self.metadata.namespaces().clone(), context.namespace.name.clone(), context.terms.ids.clone());
        (self.spawn)(Box::pin(async move {
            let written = namespaces.change(name, decide).await;
            let written =
                written.map(|now| now.placement.version_of(&ids)).map_err(|status| status.message().to_owned());
            // The handover may be over.
            let _ = inbox.send(Event::Written(written));
        }));
    }
}

fn handle(handover: &mut Handover, ids: &IdSet, now: Timestamp, event: Event) {
    match event {
        Event::Progress(shard, HandoverProgress::NearlyCaughtUp) => handover.handle_nearly_caught_up(now, shard),
        Event::Progress(shard, HandoverProgress::Drained) => handover.handle_drained(shard),
        Event::Placement(placement) => handover.handle_version(placement.version_of(ids)),
        Event::Written(written) => handover.handle_written(now, written),
        Event::TargetReadiness(ready) => handover.handle_target_readiness(now, ready),
        Event::TakeBackRefused => handover.handle_take_back_refused(now),
        Event::Confirmed => handover.handle_confirmed(now),
        Event::Abort(reply) => {
            // The caller may have gone.
            let _ = reply.send(handover.abort());
        }
    }
}

/// How often shards that have not reported the target cluster as nearly caught up are asked again.
const REWATCH_INTERVAL: Duration = Duration::from_secs(1);
