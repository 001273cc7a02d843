//! Draws the procedures, as an operator types them. A fault may make any command fail. The advice of `status` must lead out of what is
//! left then, and `finally` has what only the operator can know.

use super::{
    Coin,
    deployment::{NAMESPACE, SPARE},
    script::{FIRST_STEP, LAST_STEP, Script, after},
};

impl Script<'_> {
    pub(super) fn add_procedure(&mut self, coin: Coin) {
        if self.is_empty() && self.one_in(2) && self.add_undisturbed(coin) {
            return;
        }
        let (at, to) = (self.moment(), self.target());
        let from = self.cluster_but(to);
        match coin {
            Coin::Failover if self.one_in(3) => self.sequence(at, [may_fail(&format!("activeCluster: {to}"))]),
            Coin::Failover => {
                self.add_move(at, to, &format!("failover {NAMESPACE} --to {to}"), &format!("failover {NAMESPACE}"))
            }
            Coin::ForcedFailover => {
                let ids = if self.one_in(4) { self.some_ids() } else { "" };
                self.add_commands(at, &[(to, format!("failover {NAMESPACE} --to {to}{ids} --force --yes"))]);
            }
            Coin::Split => self.add_split(at, from, to),
            Coin::Evacuation => self.add_evacuation(at, from, to),
            Coin::Canary => self.add_move(at, to, &canary(to), &format!("failover {NAMESPACE}")),
            Coin::Drill => self.add_drill(at, from, to),
            Coin::PolicyChange => self.add_policy_change(at, from),
            Coin::Pause => self.add_and_undo(at, (from, "quorum pause".into()), (to, "quorum resume".into())),
            Coin::VoterRemoval => {
                let (voter, who) =
                    self.witness.map_or((to, to.into()), |witness| (witness, format!("--witness @{witness}")));
                // A quorum that has lost its majority takes no member before it is rebuilt.
                self.finally(may_fail(&format!("followAdvice: {from}")));
                self.add_and_undo(at, (from, format!("quorum remove {voter}")), (from, format!("quorum add {who}")));
            }
            Coin::ClusterList => self.add_cluster_list(at, to),
            Coin::NewCluster => self.add_new_cluster(at, from, to),
            Coin::Restore => self.add_restore(at),
            Coin::LostMajority => self.add_lost_majority(at, to),
            Coin::WorkflowChanges => self.add_workflow_changes(at),
            Coin::Settings => self.sequence(at, [may_fail("changeSettings: Scratch")]),
            Coin::SoftDeletion => {
                let [delete, restore] = ["soft-delete", "restore"].map(|verb| format!("namespace {verb} {NAMESPACE}"));
                self.add_and_undo(at, (from, delete), (to, restore));
            }
            Coin::Hold => {
                let options = self.one_of(&["", " --for 9s", " --task-queue meridian-scenario"]);
                self.add_and_undo(
                    at,
                    (from, format!("hold {NAMESPACE}{options}")),
                    (to, format!("hold {NAMESPACE} --release")),
                );
            }
            Coin::Rewind => self.add_rewinds(at),
            Coin::Upgrade => self.add_upgrade(at),
            Coin::Switchover => {
                let step = format!("switchDatabase: {}", self.cluster());
                self.sequence(at, [step]);
            }
            Coin::Reshard => {
                let step = format!("reshard: {}, shards: {}", self.cluster(), self.one_of(&[1, 2, 4, 8]));
                self.sequence(at, [step]);
            }
            other => unreachable!("{other} is no procedure"),
        }
    }

    /// Begins the scenario with a move that must have its effect, because nothing but a clock goes wrong meanwhile. Returns whether the
    /// coin has such a move.
    fn add_undisturbed(&mut self, coin: Coin) -> bool {
        let line = match coin {
            Coin::Failover => format!("failover {NAMESPACE} --to b"),
            Coin::Evacuation => "evacuate a --to b".into(),
            Coin::Canary => canary("b"),
            Coin::Drill => format!("drill run {NAMESPACE} --to b --stay 3s{}", self.one_of(&["", " --percent 40"])),
            _ => return false,
        };
        let arrival = if coin == Coin::Drill { "a" } else { "b" };
        let steps = [format!("meridian: \"{line}\", via: b"), "start: moved, steps: []".into(), "await: moved".into()];
        let check = format!("describe: moved, via: {arrival}, result: Completed");
        self.sequence(FIRST_STEP, steps.into_iter().chain([check]));
        self.calm_until = FIRST_STEP + UNDISTURBED_TIME;
        true
    }

    /// A cluster to move to, and more often one that is a standby at the start.
    fn target(&mut self) -> &'static str {
        if self.one_in(5) { self.clusters[0] } else { self.cluster_but(self.clusters[0]) }
    }

    fn some_ids(&mut self) -> &'static str {
        self.one_of(&[" --prefix load-1-", " --percent 40"])
    }

    /// A step that runs a command. In a world with interruptions, the command may die.
    pub(super) fn command(&mut self, via: &str, line: &str) -> String {
        if self.has(Coin::Interruption) && self.one_in(2) {
            let longest = self.one_of(&[100, 500, 3_000]);
            return format!("{}, killAfter: {}ms", command(via, line), self.within(1..longest));
        }
        command(via, line)
    }

    /// How long the operator takes between two commands. Sometimes every timeout of the servers passes meanwhile.
    fn pause(&mut self) -> u64 {
        self.one_of(&[500, 3_000, 3_000, 12_000])
    }

    fn add_commands(&mut self, at: u64, commands: &[(&str, String)]) {
        let mut steps = Vec::new();
        for (via, line) in commands {
            let step = self.command(via, line);
            steps.push(if steps.is_empty() { step } else { after(self.pause(), &step) });
        }
        self.sequence(at, steps);
    }

    /// Only the operator knows that the first command was not meant to stay.
    fn add_and_undo(&mut self, at: u64, change: (&str, String), undo: (&str, String)) {
        self.finally(after(SETTLING_TIME, &command(undo.0, &undo.1)));
        self.add_commands(at, &[change, undo]);
    }

    /// `subject`: the command that `--abort` follows.
    fn add_move(&mut self, at: u64, via: &str, line: &str, subject: &str) {
        self.add_commands(at, &[(via, line.into())]);
        if self.has(Coin::Interruption) && self.one_in(2) {
            let delay = self.one_of(&[30, 150, 1_000]);
            self.sequence(at + delay, [command(via, &format!("{subject} --abort"))]);
        }
    }

    fn add_split(&mut self, at: u64, from: &str, to: &str) {
        let mut commands = vec![(to, format!("failover {NAMESPACE} --to {to}{}", self.some_ids()))];
        match self.random.below(3) {
            0 => commands.push((from, format!("failover {NAMESPACE} --to {from}{}", self.some_ids()))),
            1 => commands.extend(unite(from)),
            _ => {}
        }
        self.add_commands(at, &commands);
    }

    fn add_evacuation(&mut self, at: u64, from: &str, to: &str) {
        let force = if self.one_in(4) { " --force --yes" } else { "" };
        self.add_move(at, to, &format!("evacuate {from}{force}"), &format!("evacuate {from}"));
        if self.one_in(2) {
            let later = at + self.pause().min(8_000);
            self.add_commands(later, &[(to, format!("failback {from}"))]);
        }
    }

    fn add_drill(&mut self, at: u64, from: &str, to: &str) {
        let options = format!("{NAMESPACE} --to {to} --stay 4s{}", self.one_of(&["", " --percent 40"]));
        if self.one_in(2) {
            return self.add_commands(at, &[(from, format!("drill run {options}"))]);
        }
        let forced = self.one_of(&["", "", " --forced"]);
        self.add_and_undo(
            at,
            (from, format!("drill schedule once {options} --yes{forced}")),
            (from, "drill unschedule once".into()),
        );
    }

    fn add_policy_change(&mut self, at: u64, via: &str) {
        if self.has(Coin::NoQuorum) || self.one_in(3) {
            let set = format!("group set all {}", self.namespaces().join(" "));
            let commands = [(via, set), (via, "group delete all".into())];
            let count = 1 + self.random.index(2);
            return self.add_commands(at, &commands[..count]);
        }
        let options = self.one_of(&[
            "manual",
            "automatic --durability local",
            "automatic --durability remote",
            "automatic --durability remote --returns --minimum-stay 10s",
            "automatic --durability remote-or-wait",
        ]);
        self.add_commands(at, &[(via, format!("policy {NAMESPACE} --mode {options}"))]);
    }

    fn add_cluster_list(&mut self, at: u64, leaving: &str) {
        let list = |clusters: &[&str]| may_fail(&format!("replicateTo: [{}]", clusters.join(", ")));
        let others = Vec::from_iter(self.clusters.iter().copied().filter(|it| *it != leaving));
        let steps = [list(&others), after(self.pause(), &list(&self.clusters))];
        self.sequence(at, steps);
        self.finally(after(SETTLING_TIME, &list(&self.clusters)));
        // No cluster can join a namespace that was split, before that is coalesced.
        unite(others[0]).iter().for_each(|(via, line)| self.finally(after(SETTLING_TIME, &command(via, line))));
        self.finally(list(&self.clusters));
    }

    /// The manual says: if one of these commands is interrupted, run it again.
    fn add_new_cluster(&mut self, at: u64, old: &str, heir: &str) {
        let mut commands = vec![(heir, format!("cluster add @{SPARE}"))];
        if self.one_in(2) {
            commands.extend([
                (heir, format!("cluster move {old} --to {heir}")),
                (heir, format!("cluster retire {old} --yes")),
            ]);
        }
        self.add_commands(at, &commands);
        // A new cluster cannot catch up while a run or a namespace waits for an operator.
        self.finally(may_fail(&format!("followAdvice: {heir}")));
        unite(heir)
            .iter()
            .chain(&commands)
            .for_each(|(via, line)| self.finally(after(SETTLING_TIME, &command(via, line))));
    }

    fn add_restore(&mut self, at: u64) {
        let restored = if self.one_in(5) { self.clusters.clone() } else { vec![self.cluster()] };
        // A split needs time before it, and a cluster time to go on without its replica.
        let at = if self.has(Coin::Split) { at.max(LAST_STEP - 2_000) } else { at };
        if self.one_in(2) {
            let (other, begin) = (self.cluster_but(restored[0]), at.saturating_sub(5_000).max(self.calm_until));
            self.sequence(begin, [format!("cut: [{}, {other}], for: {}ms", restored[0], at - begin + 500)]);
        }
        for cluster in &restored {
            let taken = self.within(0..at);
            self.sequence(taken, [format!("backup: {cluster}")]);
        }
        let mut steps = Vec::from_iter(restored.iter().map(|cluster| format!("restore: {cluster}")));
        if self.one_in(3) {
            self.sequence(0, [format!("backup: {}, as: first", restored[0])]);
            steps.push(after(self.pause(), &format!("restore: {}, from: first", restored[0])));
        }
        self.sequence(at, steps);
    }

    fn add_lost_majority(&mut self, at: u64, survivor: &str) {
        let (others, loses_databases) = (self.members().into_iter().filter(|it| *it != survivor), self.one_in(2));
        let mut steps = Vec::from_iter(others.clone().map(|member| format!("kill: {member}, for: 14s")));
        steps.extend(others.filter(|_| loses_databases).map(|member| format!("loseDatabase: {member}")));
        let take_over = |namespace| format!("failover {namespace} --to {survivor} --force --without-quorum --yes");
        let lines = if self.one_in(2) {
            vec!["quorum rebuild".into()]
        } else {
            Vec::from_iter(self.namespaces().iter().map(take_over))
        };
        for (index, line) in lines.iter().enumerate() {
            steps.push(after(if index == 0 { 6_000 } else { 0 }, &self.command(survivor, line)));
        }
        self.sequence(at, steps);
    }

    fn add_workflow_changes(&mut self, at: u64) {
        let mut steps = Vec::from_iter(["delete", "reset", "terminate"].map(|verb| {
            self.sequence(0, [format!("start: to-{verb}, steps: [activity, signal], mayFail: true")]);
            may_fail(&format!("{verb}: to-{verb}"))
        }));
        let action = self.one_of(&["cancel", "terminate"]);
        steps.push(may_fail(&format!("batch: {action}, matching: \"WorkflowId STARTS_WITH 'load-2-'\"")));
        self.sequence(at, steps);
    }

    /// As the guide says after a bad deployment, or after a wrong batch job. A second rewind may go further back, and a failover
    /// may come during the job.
    fn add_rewinds(&mut self, at: u64) {
        let at = at.max(8_000);
        let mut steps = Vec::new();
        if self.one_in(3) {
            steps.push(may_fail("batch: terminate, matching: \"ExecutionStatus = 'Running'\""));
            if self.one_in(2) {
                // A workflow whose ID was taken again cannot be rewound.
                self.sequence(0, [may_fail("start: reused, steps: [activity, signal]")]);
                steps.push(after(300, &may_fail("start: reused, steps: []")));
            }
            steps.push(after(1_000, &may_fail("rewind: 2s, matching: \"ExecutionStatus = 'Terminated'\"")));
        } else if self.one_in(5) {
            // The query finds every run of a workflow that has continued as new.
            steps.push(may_fail("batch: reset, matching: \"WorkflowId STARTS_WITH 'load-1-'\""));
        } else {
            steps.push(may_fail(&format!("rewind: {}ms", self.within(1_000..at))));
        }
        if self.one_in(2) {
            let (pause, ago) = (self.within(500..5_000), self.within(5_000..at + 2_000));
            steps.push(after(pause, &may_fail(&format!("rewind: {ago}ms"))));
        }
        self.sequence(at, steps);
        if self.one_in(2) {
            let (to, delay) = (self.cluster(), self.within(0..1_500));
            self.sequence(at + delay, [command(to, &format!("failover {NAMESPACE} --to {to}"))]);
        }
        if self.has(Coin::Interruption) && self.one_in(2) {
            let (via, delay) = (self.cluster(), self.within(50..1_500));
            self.sequence(at + delay, [command(via, &format!("rewind {NAMESPACE} --stop"))]);
        }
    }

    /// Finalizations that come too early race with every start and stop.
    fn add_upgrade(&mut self, at: u64) {
        let index = self.random.index(self.clusters.len());
        let (cluster, mut steps) = (self.clusters[index], Vec::new());
        if self.one_in(3) {
            steps.extend([format!("upgrade: {cluster}/1"), after(1_000, &format!("downgrade: {cluster}/1"))]);
        }
        for process in 1..=self.processes[index] {
            steps.extend([
                format!("upgrade: {cluster}/{process}"),
                after(700, &self.command(cluster, "upgrade finalize")),
            ]);
        }
        self.sequence(at, steps);
    }
}

pub(super) fn command(via: &str, line: &str) -> String {
    may_fail(&format!("meridian: \"{line}\", via: {via}"))
}

pub(super) fn may_fail(operation: &str) -> String {
    format!("{operation}, mayFail: true")
}

fn canary(to: &str) -> String {
    format!("failover {NAMESPACE} --to {to} --steps 30,100 --observe 2s --min-tasks 1")
}

/// Moves all workflow IDs to one cluster, and forgets that the namespace was split.
fn unite(to: &str) -> [(&str, String); 2] {
    [(to, format!("failover {NAMESPACE} --to {to}")), (to, format!("placement {NAMESPACE} --coalesce"))]
}

/// How long an undisturbed move may take.
const UNDISTURBED_TIME: u64 = 11_000;

/// After the faults, the operator waits until the members have found each other.
const SETTLING_TIME: u64 = 4_000;
