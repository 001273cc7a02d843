//! Steps that change the shards' environment: time, configuration, links, stores and processes.

use anyhow::{Context, Result, anyhow, bail};
use proto::temporal::api::enums::v1::{ArchivalState, TaskQueueType};
use replicator::{
    ids::TaskId,
    namespace::{Archival, archival::Offer},
    routing::Version,
};
use simulations::{checkers::Seen, trace::name};

use super::{Speakers, first_word};
use crate::{
    notation::{change, duration},
    rules::{Moment, Rules},
    stage::{CHANNELS, Caller, Stage},
};

impl Speakers {
    pub(super) fn surroundings(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let ((word, more), now, namespace) = (first_word(rest), self.stage.now, self.workflow.namespace);
        match verb {
            "wait" => self.stage.wait(duration(rest)?),
            "clusters" => {
                let rules = self.stage.rules.take();
                self.stage = Stage::new(rest.parse()?);
                self.stage.rules = rules.map(|_| Rules::new().into());
                (self.stage.is_directed, self.stage.sights.since) = (true, now);
            }
            "set" => {
                self.set(word, more)?;
                self.stage.configure();
            }
            "cut" | "join" => self.stage.link(self.cluster(word)?, self.cluster(more)?, verb == "join"),
            "watch" | "unwatch" | "hold" | "pass" | "free" | "break" | "spoil" | "mend" => {
                self.turn_valve(verb, word, more)?
            }
            "restart" => self.stage.restart(self.at),
            "doubt" => self.here().shard.doubt(now),
            "release" => self.here().shard.release(),
            "evict" => {
                let shard = &mut self.here().shard;
                shard.limit_cache(0);
                shard.trim();
                shard.limit_cache(usize::MAX);
            }
            "forget-offers" => {
                self.here().offers.clear();
                self.here().shard.offer_again(now);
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
            "back-up" => self.backup = Some((self.here().store.clone(), self.here().records.clone())),
            "restore" => self.restore()?,
            "approach" => self.here().shard.watch_handover(namespace, word.into()),
            "retry" => {
                let task = self.quarantined(word)?;
                let is_tried = self.here().shard.retry_quarantined(now, task);
                self.stage.see(if is_tried { "ok" } else { "not the next one" });
            }
            "skip" => {
                let (task, id) = (self.quarantined(word)?, self.stage.expect(self.at, Caller::Step));
                self.here().shard.skip_quarantined(id, &[task]);
            }
            "rest" => self.rest()?,
            "ends-apart" => self.ends_apart = true,
            // These only restrict the faults that a seed injects.
            "no-failovers" | "no-faults" => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn turn_valve(&mut self, verb: &str, channel: &str, fault: &str) -> Result<()> {
        let channel =
            CHANNELS.into_iter().find(|known| *known == channel).with_context(|| format!("one of {CHANNELS:?}"))?;
        let valve = self.here().valves.entry(channel).or_default();
        match verb {
            "watch" | "unwatch" => valve.is_watched = verb == "watch",
            "break" | "spoil" => (valve.fault, valve.lasts) = (Some(fault.into()), verb == "break"),
            "mend" => valve.fault = None,
            _ => {
                let held = std::mem::replace(&mut valve.held, (verb != "free").then(Vec::new));
                held.into_iter().flatten().for_each(|output| self.stage.carry_out(self.at, output));
                self.stage.share_records();
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let (settings, here) = (&mut self.stage.settings, &mut self.stage.clusters[self.at]);
        let limits = &mut settings.limits.usual;
        match key {
            "blob" => limits.blob = value.parse()?,
            "memo" => limits.memo = value.parse()?,
            "callbacks" => limits.callbacks = value.parse()?,
            "pending" => {
                let most = value.parse()?;
                (limits.pending_activities, limits.pending_children, limits.pending_operations) = (most, most, most);
                (limits.pending_signals, limits.pending_cancels) = (most, most);
            }
            "events" | "bytes" => {
                let limit = if key == "events" { &mut limits.history_count } else { &mut limits.history_size };
                for (field, number) in
                    [&mut limit.suggestion, &mut limit.warning, &mut limit.most].into_iter().zip(value.split(' '))
                {
                    *field = number.parse()?;
                }
            }
            "other-namespaces" => limits.other_namespaces = value.parse()?,
            "eager-activities" => limits.eager_activities = value.parse()?,
            "routing" => settings.routing = change(&settings.routing, value)?,
            "build" => {
                let (build, queue) = first_word(value);
                Version::new("d", build).enrol(&mut settings.routing, TaskQueueType::Workflow, queue, self.stage.now);
            }
            "rollout" => {
                let config =
                    settings.routing.deployments.entry("d".into()).or_default().routing.get_or_insert_default();
                *config = change(config, value)?;
            }
            "backlog-rows" => settings.backlog.rows = value.parse()?,
            "backlog-bytes" => settings.backlog.bytes = value.parse()?,
            "backlog-age" => settings.backlog.age = duration(value)?,
            "rivals" => settings.has_rivals = value.parse()?,
            "cache" => here.shard.limit_cache(value.parse()?),
            "tail" => here.shard.limit_tail(value.parse()?),
            "global-namespaces" => here.federation.global_namespaces = value.parse()?,
            "master" => here.federation.is_master = value.parse()?,
            "retention" => here.federation.retention.global = duration(value)?,
            "archives" => {
                let default = Archival { state: ArchivalState::Enabled, uri: "s3://usual".into() };
                let offer = Offer { schemes: value.split_whitespace().map(String::from).collect(), default };
                (here.federation.history_archival, here.federation.visibility_archival) = (offer.clone(), offer);
            }
            _ => bail!("there is no setting {key}"),
        }
        Ok(())
    }

    /// Repairs all faults and waits for quiescence, then restarts one cluster.
    fn rest(&mut self) -> Result<()> {
        for at in 0..self.stage.clusters.len() {
            for channel in Vec::from_iter(self.stage.clusters[at].valves.keys().copied()) {
                self.step(&format!("at {} mend {channel}", name(at)))?;
                self.step(&format!("at {} free {channel}", name(at)))?;
            }
        }
        self.stage.join_all();
        for (steps, mark) in
            [(["wait 7s", "evict"], "begins"), (["restart", "wait 2500ms"], ""), (["evict", "evict"], "ends")]
        {
            steps.into_iter().try_for_each(|step| self.step(step))?;
            self.stage.witness(self.at, &Moment::Step("rest", mark));
        }
        Ok(())
    }

    fn restore(&mut self) -> Result<()> {
        let (store, records) = self.backup.clone().context("there is no backup")?;
        let peers = self.stage.peers(self.at);
        peers.iter().for_each(|peer| self.stage.link(self.at, *peer, false));
        let here = &mut self.stage.clusters[self.at];
        here.restore(&store);
        here.records = records;
        let runs = here.states_of(store.runs());
        let seen = Seen::Restored { cluster: self.at, runs: &runs, store: &here.store, lost: &[].into() };
        self.stage.checkers.see(&seen).map_err(|(_, finding)| anyhow!(finding.text))?;
        self.stage.witness(self.at, &Moment::Restored);
        self.stage.restart(self.at);
        peers.iter().for_each(|peer| self.stage.link(self.at, *peer, true));
        Ok(())
    }

    /// A quarantined task, numbered from 1 in order of arrival.
    fn quarantined(&mut self, number: &str) -> Result<TaskId> {
        let mut all: Vec<_> = self.here().shard.quarantined().map(|task| task.task).collect();
        all.sort();
        Ok(all.get(number.parse::<usize>()?.saturating_sub(1)).copied().unwrap_or_default())
    }
}
