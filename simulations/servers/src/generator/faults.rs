//! Draws the faults.

use scenario::{Harm, Table, TableHarm};

use super::{
    Coin,
    procedures::{command, may_fail},
    script::{DURATION, Script, after},
};

impl Script<'_> {
    pub(super) fn add_fault(&mut self, coin: Coin) {
        let at = self.moment();
        let fault = match coin {
            Coin::Crash => format!("kill: {}", self.process()),
            Coin::Shutdown => return self.add_shutdown(at),
            Coin::Freeze => format!("freeze: {}", self.process()),
            Coin::Isolation => format!("isolate: {}", self.process()),
            Coin::CutLink => format!("cut: {}", self.link()),
            Coin::OneWayLink => format!("cut: {}, oneWay: true", self.link()),
            Coin::Flapping => return self.add_flapping(at),
            Coin::SlowLink => format!("slowLink: {}, by: {}ms", self.link(), self.one_of(&[100, 400, 1_500, 3_000])),
            Coin::BrokenConnections => format!("breakLink: {}", self.link()),
            Coin::NameServer => {
                let (member, lasts) = (self.member(), self.length());
                return self.sequence(
                    at,
                    [format!("cutNameServer: {member}, for: {lasts}ms"), format!("kill: {member}, for: 300ms")],
                );
            }
            Coin::SlowDatabase => format!("slowDatabase: {}, by: {}ms", self.cluster(), self.one_of(&[30, 200, 900])),
            Coin::FullDatabase => format!("fullDatabase: {}", self.cluster()),
            Coin::FlakyDatabase => format!("flakyDatabase: {}", self.cluster()),
            Coin::FailingWorkers => format!("failWorkers: {}", self.cluster()),
            Coin::ClockAhead => return self.add_clock_fault(at, "skewClock", &["300ms", "4s", "30s", "70s"]),
            Coin::ClockBehind => return self.add_clock_fault(at, "skewClock", &["-300ms", "-4s", "-70s", "-1h"]),
            Coin::ClockDrift => return self.add_clock_fault(at, "driftClock", &["-10ms", "-1ms", "1ms", "10ms"]),
            // The procedures ask for this coin.
            Coin::Interruption => return,
            Coin::LostDatabase => return self.add_lost_database(at),
            Coin::MissingVolume => format!("missingVolume: {}", self.member()),
            Coin::DamagedRuns => return self.add_damaged_runs(at),
            Coin::DamagedTable => {
                let (table, harm) = self.table_and_harm();
                return self.add_damaged_table(at, table, harm);
            }
            Coin::Snapshot => return self.add_damaged_table(at, "all", "rollBack"),
            Coin::SecondCopy => format!("secondCopy: {}", self.cluster()),
            other => unreachable!("{other} is no fault"),
        };
        let lasts = self.length();
        self.sequence(at, [format!("{fault}, for: {lasts}ms")]);
    }

    /// Shorter than a detection, about as long as a failover, or longer than every timeout.
    fn length(&mut self) -> u64 {
        let (shortest, longest) =
            self.one_of(&[(200, 3_500), (200, 3_500), (5_000, 14_000), (5_000, 14_000), (23_000, 27_000)]);
        self.within(shortest..longest)
    }

    /// A member, or one of its processes.
    fn process(&mut self) -> String {
        let member = self.member();
        match self.clusters.iter().position(|it| *it == member).map(|index| self.processes[index]) {
            Some(count @ 2..) if !self.one_in(3) => format!("{member}/{}", self.within(1..count + 1)),
            _ => member.into(),
        }
    }

    fn link(&mut self) -> String {
        let one = self.member();
        format!("[{one}, {}]", self.cluster_but(one))
    }

    fn add_shutdown(&mut self, at: u64) {
        let (target, lasts) = (self.process(), self.length());
        match target.split_once('/') {
            Some((cluster, _)) if self.one_in(2) => {
                let [drain, resume] =
                    ["drain", "resume"].map(|verb| command(cluster, &format!("cluster {verb} {cluster}-1")));
                self.sequence(at, [drain, after(lasts, &resume)]);
                self.finally(resume);
            }
            _ => self.sequence(at, [format!("stop: {target}, for: {lasts}ms")]),
        }
    }

    /// Each outage lasts about as long as the timeout of a replica.
    fn add_flapping(&mut self, at: u64) {
        let fault =
            if self.one_in(3) { format!("cut: {}", self.link()) } else { format!("isolate: {}", self.cluster()) };
        let (mut steps, mut delay) = (Vec::new(), 0);
        for _ in 0..self.within(1..4) {
            let lasts = self.within(1_000..3_500);
            steps.push(after(delay, &format!("{fault}, for: {lasts}ms")));
            delay = lasts + self.within(200..4_000);
        }
        self.sequence(at, steps);
    }

    /// A clock jumps while the member runs, or is wrong when the member starts.
    fn add_clock_fault(&mut self, at: u64, key: &str, amounts: &[&str]) {
        let (member, amount) = (self.member(), self.one_of(amounts));
        let (at, lasts) = if self.calm_until != 0 || self.one_in(3) {
            (0, self.within(15_000..DURATION))
        } else {
            (at, self.length())
        };
        let mut steps = vec![format!("{key}: {member}, by: {amount}, for: {lasts}ms")];
        if self.calm_until == 0 && self.one_in(2) {
            steps.push(format!("kill: {member}, for: 100ms"));
        }
        self.sequence(at, steps);
    }

    /// A witness may lose its database again and again. For a cluster, the operator may follow the runbook at once.
    fn add_lost_database(&mut self, at: u64) {
        let member = self.member();
        let mut steps = vec![format!("loseDatabase: {member}")];
        if Some(member) == self.witness {
            steps.extend(
                (0..self.within(0..8)).map(|_| after(self.within(200..2_500), &format!("loseDatabase: {member}"))),
            );
        } else if self.one_in(2) {
            let via = self.cluster_but(member);
            steps.push(after(6_000, &self.command(via, &format!("evacuate {member} --force --yes"))));
            steps.extend(
                [format!("cluster replace {member} --yes"), format!("failback {member}")]
                    .map(|line| self.command(via, &line)),
            );
        }
        self.sequence(at, steps);
    }

    fn add_damaged_runs(&mut self, at: u64) {
        match self.within(0..5) {
            0 => return self.add_damage_in_every_cluster(at),
            1 => return self.add_rollback_before_an_input(at),
            _ => {}
        }
        let (cluster, taken) = (self.one_of(&self.clusters.clone()), self.within(0..at));
        self.sequence(taken, [format!("backup: {cluster}")]);
        if let [writer, one, other] = self.clusters[..]
            && cluster != writer
            && self.one_in(2)
        {
            self.leave_only_a_lagging_copy(at, writer, (cluster, if cluster == one { other } else { one }));
        } else {
            self.make_copies_differ(at, cluster);
        }
        let steps = Vec::from_iter(
            (0..self.within(1..6)).map(|_| format!("damage: {cluster}, how: {}", self.one_of(&Harm::NAMES).0)),
        );
        self.sequence(at, steps);
    }

    /// No cluster can repair the run, so the operator discards it in the end.
    fn add_damage_in_every_cluster(&mut self, at: u64) {
        self.sequence(
            0,
            [may_fail("start: damaged, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal]")],
        );
        let steps = Vec::from_iter(
            self.clusters.iter().map(|it| format!("damage: {it}, how: changeEvents, workflow: damaged")),
        );
        self.sequence(at, steps);
    }

    /// An open run goes back to a backup in the first cluster, and takes a signal before anything has noticed. So it writes other
    /// events under IDs that its peers have.
    fn add_rollback_before_an_input(&mut self, at: u64) {
        let writer = self.clusters[0];
        let signal = may_fail(&format!("signal: rolled, via: {writer}"));
        self.sequence(0, [may_fail("start: rolled, steps: [signal, signal, signal]")]);
        self.sequence(at - 2_000, [format!("backup: {writer}"), after(500, &signal)]);
        self.sequence(at, [format!("damage: {writer}, how: rollBack, workflow: rolled"), signal]);
    }

    fn table_and_harm(&mut self) -> (&'static str, &'static str) {
        let tables = Vec::from_iter(Table::NAMES.into_iter().filter(|(_, table)| *table != Table::All));
        let (name, table) = self.one_of(&tables);
        let harms = Vec::from_iter(TableHarm::NAMES.into_iter().filter(|(_, harm)| table.allows(*harm)));
        (name, self.one_of(&harms).0)
    }

    /// Each restart after the backup puts the ranges of the shards and the incarnation further ahead of it.
    fn add_damaged_table(&mut self, at: u64, table: &str, harm: &str) {
        let (cluster, taken) = (self.cluster(), self.within(0..at));
        self.sequence(taken, [format!("backup: {cluster}")]);
        let quiet_from = taken.max(self.calm_until);
        if quiet_from < at && self.one_in(2) {
            let restart = self.within(quiet_from..at);
            self.sequence(restart, [format!("kill: {cluster}, for: 100ms")]);
        }
        self.make_copies_differ(at, cluster);
        self.sequence(at, [format!("damageTable: {cluster}, table: {table}, how: {harm}")]);
    }

    /// At the time, `damaged` has just lost its link to `writer`, and can ask only a cluster that has been without one for seconds.
    fn leave_only_a_lagging_copy(&mut self, at: u64, writer: &str, (damaged, lagging): (&str, &str)) {
        for (cluster, lead) in [(lagging, self.within(3_000..9_000)), (damaged, self.within(1..300))] {
            let (begin, overrun) = (at.saturating_sub(lead).max(self.calm_until), self.within(2_000..8_000));
            self.sequence(begin, [format!("cut: [{writer}, {cluster}], for: {}ms", at - begin + overrun)]);
        }
    }

    /// Cuts some links between clusters before a time, so that one of them lags, or `damaged` cannot ask the one that is ahead.
    fn make_copies_differ(&mut self, at: u64, damaged: &str) {
        let clusters = self.clusters.clone();
        let links = clusters
            .iter()
            .enumerate()
            .flat_map(|(index, one)| clusters[..index].iter().map(move |other| (one, other)));
        for (one, other) in links {
            if self.one_in(2) {
                let is_brief = [*one, *other].contains(&damaged) && self.one_in(2);
                let lead = if is_brief { self.within(1..300) } else { self.within(2_000..8_000) };
                let (begin, overrun) = (at.saturating_sub(lead).max(self.calm_until), self.within(1_000..5_000));
                self.sequence(begin, [format!("cut: [{one}, {other}], for: {}ms", at - begin + overrun)]);
            }
        }
    }
}
