//! Derives the points from a run without a fault, and a scenario from each point.

use std::{fmt, path::Path, time::Duration};

use config::{Durability, Mode, Policy};
use scenario::{
    Action, Condition, Deployment, Event, Failover, Fault, Operation, Request, Scenario, Selector, Step, Target,
};

use crate::{events::FirstEvent, outcome::Outcome};

/// A moment at which the active region is lost.
#[derive(Clone, Debug)]
pub struct Point {
    /// `activity`, `signal`, `update`, `child` or `timer in`.
    noun: &'static str,
    namespace: String,
    /// The last event before which everything is replicated.
    begin: Event,
    /// The event at which the region is lost, with its writes since `begin`. Without one, the region is lost at `begin`.
    end: Option<Event>,
}

/// The scenario of a sweep without a file. `retryActivities` spares each run the wait for an activity's timeout.
#[must_use]
pub fn default_base() -> Scenario {
    let text =
        "clusters: [a, b]\nnamespaces: {default: {mode: manual, retryActivities: true}}\nexpect: {nondeterminism: 0}";
    Scenario::parse(text, Path::new("")).expect("it is a valid scenario")
}

/// Refuses a scenario that cannot be swept.
///
/// # Errors
///
/// The key and its problem.
pub fn check_base(base: &Scenario) -> Result<(), &'static str> {
    if !base.steps.is_empty() {
        Err("steps: --sweep writes its own steps; remove these")
    } else if !base.load.is_empty() {
        Err("load: --sweep tests only the workflows of the command; remove the load")
    } else if base.deployment.initial_clusters().count() < 2 {
        Err("clusters: --sweep needs a second cluster to fail over to")
    } else {
        Ok(())
    }
}

impl Point {
    /// The points of a run without a fault. Those that find the most bugs come first, because the budget may end the sweep.
    #[must_use]
    pub fn all(deployment: &Deployment, baseline: &Outcome) -> Vec<Self> {
        let events = Vec::from_iter(baseline.first_events.iter().filter(|it| !it.name.trim().is_empty()));
        let mut points = Vec::new();
        for (index, first) in events.iter().enumerate() {
            let Some((noun, _, end)) = KINDS.into_iter().find(|(_, begin, _)| *begin == first.condition) else {
                continue;
            };
            let (Some(begin), Some(policy)) = (event(first), policy(deployment, &first.namespace)) else { continue };
            let at = |end: Option<&FirstEvent>| Self {
                noun,
                namespace: first.namespace.clone(),
                begin: begin.clone(),
                end: end.and_then(event),
            };
            points.push(at(None));
            let later = &events[index..];
            let Some(ended) = later.iter().position(|it| it.condition == end && it.name == first.name) else {
                continue;
            };
            points.push(at(Some(later[ended])));
            // A later activity may use this one's result, which only an asynchronous replica can lack.
            if matches!(begin, Event::ActivityStarts(_)) && policy.durability == Durability::Local {
                let is_sibling = |it: &FirstEvent| it.condition == end && it.workflow_type == first.workflow_type;
                points.extend(later[ended + 1..].iter().rfind(|it| is_sibling(it)).map(|last| at(Some(last))));
            }
        }
        points.sort_by_key(|point| (point.end.is_none(), point.is_span()));
        points
    }

    /// Whether the region loses several activities.
    pub(super) fn is_span(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.name() != self.begin.name())
    }

    /// The first thing that the failover loses or interrupts, such as `activity charge`.
    pub(super) fn subject(&self) -> String {
        format!("{} {}", self.noun, self.begin.name())
    }

    /// `base` with the steps that lose the region at this point, and bring it back after `outage`.
    #[must_use]
    pub fn scenario(&self, base: &Scenario, outage: Duration) -> Scenario {
        let deployment = &base.deployment;
        let policy = policy(deployment, &self.namespace).expect("a point is in a namespace of the deployment");
        let lost = preferred(deployment, policy).next().expect("a deployment has a cluster");
        let step = |action| Step { line: 0, at: None, when: None, after: None, action, is_optional: false };
        let when = |event: &Event, is_replicated| Some(Condition::Event { event: event.clone(), is_replicated });
        let kill = step(Action::Fault(Fault::Kill(Target::whole(lost)), None));
        let mut steps = Vec::new();
        match &self.end {
            // A cut would stop the writes that wait for their replica.
            Some(end) if policy.durability != Durability::Local => steps.push(Step { when: when(end, false), ..kill }),
            Some(end) => {
                let cut = |other: &str| step(Action::Fault(Fault::Cut([lost.into(), other.into()]), None));
                steps.extend(deployment.initial_clusters().filter(|it| *it != lost).map(cut));
                steps.push(Step { when: when(end, false), ..kill });
                steps[0].when = when(&self.begin, true);
            }
            None => steps.push(Step { when: when(&self.begin, true), ..kill }),
        }
        for policy in deployment.namespaces.iter().filter(|it| it.mode != Mode::Automatic) {
            let mut clusters = preferred(deployment, policy);
            if clusters.next() == Some(lost)
                && let Some(to) = clusters.find(|it| *it != lost)
            {
                steps.push(step(forced_failover(&policy.namespace, to)));
            }
        }
        // A workflow that waits for a lost signal goes on only when the region has delivered that signal.
        steps.push(Step { after: Some(outage..=outage), is_optional: true, ..step(Action::Repair(None)) });
        Scenario { name: Some(format!("A region is lost {self}")), steps, seeds: 1, ..base.clone() }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.end {
            None => write!(f, "before {}", self.subject()),
            Some(end) if self.is_span() => write!(f, "after activities {} to {}", self.begin.name(), end.name()),
            Some(_) => write!(f, "after {}", self.subject()),
        }
    }
}

fn event(first: &FirstEvent) -> Option<Event> {
    Event::new(&first.condition, first.name.clone())
}

fn policy<'a>(deployment: &'a Deployment, namespace: &str) -> Option<&'a Policy> {
    deployment.namespaces.iter().find(|it| it.namespace == namespace)
}

/// The clusters of a namespace, beginning with the active one. A cluster may appear twice.
fn preferred<'a>(deployment: &'a Deployment, policy: &'a Policy) -> impl Iterator<Item = &'a str> {
    policy.order.iter().map(|it| it.as_str()).chain(deployment.initial_clusters())
}

fn forced_failover(namespace: &str, to: &str) -> Action {
    let (kind, selector) = (Failover::Forced, Selector::default());
    let request = Request::Failover { namespace: namespace.into(), to: to.into(), kind, selector };
    Action::Operation(Operation { request, via: None, result: None, error: None, may_fail: false })
}

/// What an application does, with the conditions for its beginning and its end.
const KINDS: [(&str, &str, &str); 5] = [
    ("activity", "activityStarts", "activityCompletes"),
    ("signal", "signalArrives", "signalAccepted"),
    ("update", "updateArrives", "updateAccepted"),
    ("child", "childStarts", "childCompletes"),
    ("timer in", "timerStarts", "timerFires"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn points(base: &Scenario, events: &str) -> Vec<Point> {
        let first = |text: &str| {
            let (condition, name) = text.split_once(':').unwrap();
            let (namespace, workflow_type) = ("default".into(), "Order".into());
            FirstEvent { condition: condition.into(), name: name.into(), namespace, workflow_type }
        };
        let baseline = Outcome { first_events: events.split_whitespace().map(first).collect(), ..Outcome::default() };
        Point::all(&base.deployment, &baseline)
    }

    const ORDER: &str = "workflowStarts:Order activityStarts:quote activityCompletes:quote timerStarts:Order \
                         signalArrives:pay signalAccepted:pay activityStarts:charge activityCompletes:charge";

    #[test]
    fn what_has_ended_has_a_point_after_it() {
        assert_eq!(
            Vec::from_iter(points(&default_base(), ORDER).iter().map(Point::to_string)),
            [
                "after activity quote",
                "after signal pay",
                "after activity charge",
                "after activities quote to charge",
                "before activity quote",
                "before timer in Order",
                "before signal pay",
                "before activity charge",
            ]
        );
    }

    #[test]
    fn the_steps_follow_the_policy() {
        for (policy, expected) in [
            (
                "{mode: manual, order: [b, c]}",
                "when: {activityStarts: quote, replicated: true}, cut: [b, a]; cut: [b, c]; \
                 when: {activityCompletes: quote}, kill: b; failover: c, namespace: default, force: true",
            ),
            ("{mode: automatic, durability: remote}", "when: {activityCompletes: quote}, kill: a"),
        ] {
            let parse = |text: &str| Scenario::parse(text, Path::new("")).unwrap();
            let base = parse(&format!("clusters: [a, b, c]\nnamespaces: {{default: {policy}}}"));
            let written = points(&base, ORDER)[0].scenario(&base, Duration::from_secs(30)).to_string();
            let steps = Vec::from_iter(parse(&written).steps.iter().map(Step::to_string)).join("; ");
            assert_eq!(steps, format!("{expected}; after: 30s, repair: all, optional: true"));
        }
    }
}
