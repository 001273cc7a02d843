//! Draws what runs, and its load.

use super::{Coin, script::Script};

impl Script<'_> {
    /// The keys that describe the clusters and the namespaces.
    pub(super) fn deployment(&mut self) -> String {
        let mut text = String::from("clusters:\n");
        for (name, processes) in self.clusters.iter().zip(&self.processes) {
            text += &format!("  {name}: {{processes: {processes}, shards: {}}}\n", self.random.pick(&[1, 2, 2, 4]));
        }
        if self.has(Coin::NewCluster) {
            text += &format!("  {SPARE}: {{shards: 2, spare: true}}\n");
        }
        text.extend(self.witness.map(|witness| format!("witnesses: [{witness}]\n")));
        text += &format!("rtt: {}ms\n", self.one_of(&[2, 20, 40, 80]));
        if self.has(Coin::ShortRetention) {
            text += &format!("retention: {}s\n", self.within(8..25));
        } else {
            // No run expires, unless a wrong clock has the cluster believe so.
            text += "retention: 50m\n";
        }
        if self.has(Coin::BusyWorkflows) {
            text += &format!("maxEvents: {MAX_EVENTS}\n");
        }
        text += "namespaces:\n";
        text + &String::from_iter(self.namespaces().iter().map(|name| format!("  {name}: {{{}}}\n", self.policy())))
    }

    /// The key `load`.
    pub(super) fn load(&mut self) -> String {
        let mut text = String::from("load:\n");
        for rate in ["0.6/s", "0.4/s"] {
            let (steps, interval) = (self.workflow().join(", "), self.one_of(&[100, 700, 2_500]));
            text += &format!("  - {{rate: {rate}, steps: [{steps}], interval: {interval}ms}}\n");
        }
        if self.has(Coin::BusyWorkflows) {
            let run = "signal, signal, signal, signal, continueAsNew";
            text +=
                &format!("  - {{rate: 0.05/s, steps: [{}], interval: 150ms}}\n", [run; MAX_EVENTS / 4 + 2].join(", "));
        }
        // These clients stay with a cluster that is cut off, and so make conflicts.
        text += &format!("  - {{rate: 0.3/s, steps: [signal], via: {}}}\n", self.cluster());
        text.extend(
            self.namespaces().get(1).map(|name| format!("  - {{namespace: {name}, rate: 0.3/s, steps: [activity]}}\n")),
        );
        // A canary hands back unless its target has workers of its own.
        if self.one_in(4) || self.has(Coin::Canary) {
            text += &format!("workers: [{}]\n", self.clusters.join(", "));
        }
        text
    }

    pub(super) fn namespaces(&self) -> &'static [&'static str] {
        if self.has(Coin::SecondNamespace) { &[NAMESPACE, "bills"] } else { &[NAMESPACE] }
    }

    pub(super) fn is_automatic(&self) -> bool {
        !self.has(Coin::NoQuorum) && !self.has(Coin::ManualPolicy)
    }

    fn policy(&self) -> String {
        if !self.is_automatic() {
            return "mode: manual".into();
        }
        let durability = match (self.has(Coin::LocalDurability), self.has(Coin::WaitingDurability)) {
            (true, _) => "local",
            (_, true) => "remote-or-wait",
            _ => "remote",
        };
        let eagerness =
            if self.has(Coin::EagerPolicy) { ", detection: fast, returns: true, minimumStay: 10s" } else { "" };
        format!("mode: automatic, durability: {durability}{eagerness}")
    }

    /// The steps of a workflow: most of those whose coins are on, in any order.
    fn workflow(&mut self) -> Vec<String> {
        let (short, long) = (self.within(1..1_500), self.within(500..9_000));
        let kinds = [
            (Coin::Signals, "signal".to_owned()),
            (Coin::Signals, "signal".to_owned()),
            (Coin::Updates, "update".to_owned()),
            (Coin::Timers, format!("sleep {long}ms")),
            (Coin::Activities, format!("activity work {short}ms")),
            (Coin::Children, format!("child {}ms", self.one_of(&[short, long]))),
            (Coin::NexusOperations, format!("nexus {}ms", self.one_of(&[short, long]))),
            (Coin::ContinueAsNew, "continueAsNew".to_owned()),
        ];
        let chosen = kinds.into_iter().filter(|(coin, _)| self.has(*coin) && !self.one_in(4));
        let mut steps = Vec::from_iter(chosen.map(|(_, step)| step));
        steps.sort_by_cached_key(|_| self.random.number());
        if self.has(Coin::BusyWorkflows) {
            // No run may come near the limit of events by itself.
            steps = steps.into_iter().flat_map(|step| [step, "continueAsNew".into()]).collect();
        }
        if self.has(Coin::Cancellations) && self.one_in(2) {
            steps.push("cancel".into());
        }
        if self.has(Coin::SlowTasks) && !self.one_in(4) {
            steps.insert(0, format!("slowTasks {}ms", self.one_of(&[300, 1_500, 3_000])));
        }
        steps
    }
}

/// The namespace of the procedures.
pub(super) const NAMESPACE: &str = "shop";

/// The cluster that a procedure adds.
pub(super) const SPARE: &str = "d";

const MAX_EVENTS: usize = 40;
