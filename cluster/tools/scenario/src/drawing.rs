//! Derives other scenarios from one: that of a seed, and smaller ones for shrinking.

use std::{ops::RangeInclusive, time::Duration};

use replicator_types::entropy::Entropy;

use crate::{
    deployment::{Cluster, Deployment},
    fault::{Fault, Target},
    file::Scenario,
    step::{Action, Step},
};

impl Scenario {
    /// The scenario of one seed: every range is one time, and every `anyFault` is replaced by faults.
    #[must_use]
    pub fn draw(&self, seed: u64) -> Self {
        let (mut random, mut steps) = (Random(Entropy::new(seed)), Vec::new());
        for step in self.steps.iter().cloned() {
            let mut step = Step {
                at: step.at.map(|it| random.moment(&it)),
                after: step.after.map(|it| random.moment(&it)),
                ..step
            };
            let Action::AnyFault(count, lasts) = step.action else {
                steps.push(step);
                continue;
            };
            for _ in 0..count {
                steps.push(Step { action: Action::Fault(random.fault(&self.deployment), lasts), ..step.clone() });
                // The second fault strikes while the first lasts, and often during the failover.
                let latest = lasts.map_or(MAX_GAP, |it| MAX_GAP.min(it / 2));
                (step.at, step.when, step.after) = (None, None, Some(random.moment(&(Duration::ZERO..=latest))));
            }
        }
        let finally =
            self.finally.iter().map(|it| Step { after: it.after.as_ref().map(|it| random.moment(it)), ..it.clone() });
        Self { finally: finally.collect(), steps, seeds: 1, first_seed: seed, ..self.clone() }
    }

    /// The steps that a seed puts in the place of each `anyFault`.
    #[must_use]
    pub fn drawn_faults(&self, seed: u64) -> Vec<Step> {
        let is_drawn = self.steps.iter().flat_map(|step| match step.action {
            Action::AnyFault(count, _) => vec![true; count as usize],
            _ => vec![false],
        });
        self.draw(seed)
            .steps
            .into_iter()
            .zip(is_drawn)
            .filter_map(|(step, is_drawn)| is_drawn.then_some(step))
            .collect()
    }

    /// The scenarios that are simpler by one change, those with fewer steps first. Some may be invalid.
    #[must_use]
    pub fn simplifications(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut simpler = self.clone();
            change(&mut simpler);
            all.extend((simpler != *self).then_some(simpler));
        };
        for index in (0..self.steps.len()).rev() {
            add(&|it| {
                let removed = it.steps.remove(index);
                if let Some(next) = it.steps.get_mut(index).filter(|next| next.at.is_none()) {
                    (next.at, next.when) = (removed.at, next.when.take().or(removed.when));
                }
            });
        }
        (0..self.finally.len()).rev().for_each(|index| add(&|it| drop(it.finally.remove(index))));
        add(&|it| it.duration = Duration::from_secs(it.duration.as_secs() / 2).max(MIN_DURATION).min(it.duration));
        for (index, load) in self.load.iter().enumerate() {
            add(&|it| drop(it.load.remove(index)));
            (0..load.steps.len()).for_each(|step| add(&|it| drop(it.load[index].steps.remove(step))));
        }
        for index in (0..self.deployment.namespaces.len()).filter(|_| 1 < self.deployment.namespaces.len()) {
            add(&|it| drop(it.deployment.namespaces.remove(index)));
        }
        add(&|it| {
            for cluster in &mut it.deployment.clusters {
                *cluster = Cluster { is_spare: cluster.is_spare, ..Cluster::new(&cluster.name) };
            }
        });
        all
    }
}

struct Random(Entropy);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        (self.0.next_u64() % end as u64) as usize
    }

    fn pick<T>(&mut self, items: impl Iterator<Item = T>) -> Option<T> {
        let items = Vec::from_iter(items);
        let index = self.below(items.len().max(1));
        items.into_iter().nth(index)
    }

    fn moment(&mut self, range: &RangeInclusive<Duration>) -> RangeInclusive<Duration> {
        let offset = self.below((*range.end() - *range.start()).as_millis() as usize + 1);
        let time = *range.start() + Duration::from_millis(offset as u64);
        time..=time
    }

    fn fault(&mut self, deployment: &Deployment) -> Fault {
        let member = self.pick(deployment.members()).expect("a deployment has a cluster");
        let cluster = self.pick(deployment.cluster_names()).expect("a deployment has a cluster");
        let processes = deployment.processes(member);
        let process = Some(self.below(2 * processes)).filter(|index| 1 < processes && *index < processes);
        let target = Target { member: member.into(), process };
        let delay = Duration::from_millis(50 + self.below(451) as u64);
        let mut faults = vec![
            Fault::Kill(target.clone()),
            Fault::Freeze(target),
            Fault::SlowDatabase(cluster.into(), delay),
            Fault::FullDatabase(cluster.into()),
            Fault::SkewClock(member.into(), (self.below(121) as i64 - 60) * 1_000_000_000),
        ];
        if let Some(pair) = self.pick(deployment.pairs()) {
            let ends = || pair.map(String::from);
            faults.extend([
                Fault::Isolate(member.into()),
                Fault::Cut(ends()),
                Fault::CutOneWay(ends()),
                Fault::SlowLink(ends(), delay),
            ]);
        }
        faults.swap_remove(self.below(faults.len()))
    }
}

const MAX_GAP: Duration = Duration::from_secs(10);
const MIN_DURATION: Duration = Duration::from_secs(10);
