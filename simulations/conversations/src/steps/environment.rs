//! Steps that change the shards' environment: time, configuration, links, stores and processes.

use anyhow::{Context, Result, anyhow, bail};
use proto::temporal::api::enums::v1::{ArchivalState, TaskQueueType};
use replicator::{
    ids::TaskId,
    namespace::{Archival, archival::ArchivalSupport},
    routing::Version,
};
use simulations::{checkers::Observation, trace::name};

use super::{Actors, first_word};
use crate::{
    notation::{change, duration},
    rules::{ClusterEvent, Rules},
    testbed::{CHANNELS, Caller, Testbed},
};

impl Actors {
    pub(super) fn environment(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let ((word, more), now, namespace) = (first_word(rest), self.testbed.now, self.workflow.namespace);
        match verb {
            "wait" => self.testbed.wait(duration(rest)?),
            "clusters" => {
                let rules = self.testbed.rules.take();
                self.testbed = Testbed::new(rest.parse()?);
                self.testbed.rules = rules.map(|_| Rules::new(self.testbed.clusters.len()).into());
                (self.testbed.names_clusters, self.testbed.printer.since) = (true, now);
            }
            "set" => {
                self.set(word, more)?;
                self.testbed.configure();
            }
            "cut" | "join" => self.testbed.link(self.cluster(word)?, self.cluster(more)?, verb == "join"),
            "watch" | "unwatch" | "hold" | "pass" | "free" | "break" | "spoil" | "mend" => {
                self.intercept(verb, word, more)?
            }
            "restart" => self.testbed.restart(self.at),
            "doubt" => self.here().shard.reacquire(now),
            "release" => self.here().shard.release(),
            "evict" => {
                let shard = &mut self.here().shard;
                shard.set_cache_limit(0);
                shard.trim_cache();
                shard.set_cache_limit(usize::MAX);
            }
            "forget-offers" => {
                self.here().offers.clear();
                self.here().shard.redispatch_tasks(now);
            }
            "disconnect" | "remove-cluster" => {
                let here = self.here();
                let topology = &mut here.federation.topology;
                if verb == "disconnect" {
                    topology.disconnect(word.into())
                } else {
                    topology.remove(&word.into())
                }
                here.shard.handle_topology(now, topology.clone());
            }
            // As after an eviction, every cluster erases runs without waiting for the others.
            "without-barriers" => {
                for cluster in &mut self.testbed.clusters {
                    cluster.federation.topology.erase_without_barriers();
                    cluster.shard.handle_topology(now, cluster.federation.topology.clone());
                }
            }
            "back-up" => self.backup = Some((self.here().store.clone(), self.here().records.clone())),
            "restore" => self.restore()?,
            "approach" => self.here().shard.watch_handover(namespace, word.into()),
            "retry" => {
                let task = self.quarantined(word)?;
                let is_tried = self.here().shard.retry_quarantined(now, task);
                self.testbed.print(if is_tried { "ok" } else { "not the next one" });
            }
            "skip" => {
                let (task, id) = (self.quarantined(word)?, self.testbed.register_caller(self.at, Caller::Step));
                self.here().shard.skip_quarantined(id, &[task]);
            }
            "rest" => self.quiesce()?,
            "ends-apart" => self.may_diverge = true,
            // These only restrict the faults that a seed injects.
            "no-failovers" | "no-faults" => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn intercept(&mut self, verb: &str, channel: &str, fault: &str) -> Result<()> {
        let channel =
            CHANNELS.into_iter().find(|known| *known == channel).with_context(|| format!("one of {CHANNELS:?}"))?;
        let interceptor = self.here().interceptors.entry(channel).or_default();
        match verb {
            "watch" | "unwatch" => interceptor.is_watched = verb == "watch",
            "break" | "spoil" => (interceptor.fault, interceptor.is_persistent) = (Some(fault.into()), verb == "break"),
            "mend" => interceptor.fault = None,
            _ => {
                let held = std::mem::replace(&mut interceptor.held, (verb != "free").then(Vec::new));
                held.into_iter().flatten().for_each(|output| self.testbed.execute(self.at, output));
                self.testbed.replicate_records();
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let (settings, here) = (&mut self.testbed.settings, &mut self.testbed.clusters[self.at]);
        let limits = &mut settings.limits.defaults;
        match key {
            "blob" => limits.blob_size = value.parse()?,
            "memo" => limits.memo_size = value.parse()?,
            "callbacks" => limits.callbacks = value.parse()?,
            "pending" => {
                let max_pending = value.parse()?;
                (limits.pending_activities, limits.pending_children, limits.pending_operations) =
                    (max_pending, max_pending, max_pending);
                (limits.pending_signals, limits.pending_cancels) = (max_pending, max_pending);
            }
            "events" | "bytes" => {
                let limit = if key == "events" { &mut limits.history_count } else { &mut limits.history_size };
                for (field, number) in [&mut limit.suggest_continue_as_new, &mut limit.warning, &mut limit.max]
                    .into_iter()
                    .zip(value.split(' '))
                {
                    *field = number.parse()?;
                }
            }
            "other-namespaces" => limits.cross_namespace_commands = value.parse()?,
            "eager-activities" => limits.eager_activities = value.parse()?,
            "routing" => settings.routing = change(&settings.routing, value)?,
            "build" => {
                let (build, queue) = first_word(value);
                Version::new("d", build).register_poller(
                    &mut settings.routing,
                    TaskQueueType::Workflow,
                    queue,
                    self.testbed.now,
                );
            }
            "rollout" => {
                let config =
                    settings.routing.deployments.entry("d".into()).or_default().routing.get_or_insert_default();
                *config = change(config, value)?;
            }
            "backlog-rows" => settings.backlog.rows = value.parse()?,
            "backlog-bytes" => settings.backlog.bytes = value.parse()?,
            "backlog-age" => settings.backlog.age = duration(value)?,
            "rivals" => settings.is_multi_host = value.parse()?,
            "cache" => here.shard.set_cache_limit(value.parse()?),
            "tail" => here.shard.set_tail_limit(value.parse()?),
            "global-namespaces" => here.federation.global_namespaces = value.parse()?,
            "master" => here.federation.is_master = value.parse()?,
            "retention" => here.federation.retention.global = duration(value)?,
            "archives" => {
                let default = Archival { state: ArchivalState::Enabled, uri: "s3://usual".into() };
                let support =
                    ArchivalSupport { schemes: value.split_whitespace().map(String::from).collect(), default };
                (here.federation.history_archival, here.federation.visibility_archival) = (support.clone(), support);
            }
            _ => bail!("there is no setting {key}"),
        }
        Ok(())
    }

    /// Repairs all faults and waits for quiescence, then restarts one cluster.
    fn quiesce(&mut self) -> Result<()> {
        for at in 0..self.testbed.clusters.len() {
            for channel in Vec::from_iter(self.testbed.clusters[at].interceptors.keys().copied()) {
                self.step(&format!("at {} mend {channel}", name(at)))?;
                self.step(&format!("at {} free {channel}", name(at)))?;
            }
        }
        self.testbed.join_all();
        for (steps, mark) in
            [(["wait 7s", "evict"], "begins"), (["restart", "wait 2500ms"], ""), (["evict", "evict"], "ends")]
        {
            steps.into_iter().try_for_each(|step| self.step(step))?;
            self.testbed.notify_rules(self.at, &ClusterEvent::Step("rest", mark));
        }
        Ok(())
    }

    fn restore(&mut self) -> Result<()> {
        let (store, records) = self.backup.clone().context("there is no backup")?;
        let peers = self.testbed.peers(self.at);
        peers.iter().for_each(|peer| self.testbed.link(self.at, *peer, false));
        let here = &mut self.testbed.clusters[self.at];
        here.restore(&store);
        here.records = records;
        let runs = here.states_of(store.runs());
        let observation = Observation::Restored { cluster: self.at, runs: &runs, store: &here.store, lost: &[].into() };
        self.testbed.checkers.observe(&observation).map_err(|(_, finding)| anyhow!(finding.text))?;
        self.testbed.notify_rules(self.at, &ClusterEvent::Restored);
        self.testbed.restart(self.at);
        peers.iter().for_each(|peer| self.testbed.link(self.at, *peer, true));
        Ok(())
    }

    /// A quarantined task, numbered from 1 in order of arrival.
    fn quarantined(&mut self, number: &str) -> Result<TaskId> {
        let mut all: Vec<_> = self.here().shard.quarantined().map(|task| task.task).collect();
        all.sort();
        Ok(all.get(number.parse::<usize>()?.saturating_sub(1)).copied().unwrap_or_default())
    }
}
