//! The text format of plans: JSON with one step per line, so that a shrunk plan is easy to read and edit.

use serde::Serialize;
use serde_json::Value;

use crate::plan::{Plan, StepKind};

/// Serializes a plan.
#[must_use]
pub fn write(plan: &impl Serialize) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(plan) else { unreachable!("a plan has fields") };
    let steps = match fields.remove("steps") {
        Some(Value::Array(steps)) => steps,
        _ => unreachable!("a plan has steps"),
    };
    let fields: Vec<String> = fields.iter().map(|(name, value)| format!("  \"{name}\": {value},\n")).collect();
    let steps: Vec<String> = steps.iter().map(|step| format!("    {step}")).collect();
    format!("{{\n{}  \"steps\": [\n{}\n  ]\n}}\n", fields.concat(), steps.join(",\n"))
}

/// Parses and validates a plan.
///
/// # Errors
///
/// Says what is wrong with the text, or which of its references is invalid.
pub fn read(text: &str) -> Result<Plan, String> {
    let plan: Plan = serde_json::from_str(text).map_err(|error| error.to_string())?;
    check(&plan)?;
    Ok(plan)
}

/// Checks that everything to which a plan refers exists.
fn check(plan: &Plan) -> Result<(), String> {
    let clusters = plan.shards.len();
    if !(1..=MAX_CLUSTERS).contains(&clusters) {
        return Err(format!("shards: {clusters} clusters, and there must be 1 to {MAX_CLUSTERS}"));
    }
    if let Some(shards) = plan.shards.iter().find(|shards| !(1..=MAX_SHARDS).contains(*shards)) {
        return Err(format!("shards: a cluster with {shards}, and there must be 1 to {MAX_SHARDS}"));
    }
    if let Some(late) = plan.late.iter().find(|late| **late >= clusters || plan.namespaces.contains(late)) {
        return Err(format!("late: there is no cluster {late}, or a namespace begins there"));
    }
    if let Some(active) = plan.namespaces.iter().find(|active| **active >= clusters) {
        return Err(format!("namespaces: there is no cluster {active}"));
    }
    if plan.temporal.is_some_and(|temporal| clusters != 2 || clusters <= temporal.cluster) {
        return Err("temporal: it must be one of two clusters".into());
    }
    if plan.store.page == 0 {
        return Err("store.page: nothing would ever be read".into());
    }
    if !(1..=MAX_NAMESPACES).contains(&plan.namespaces.len()) {
        return Err(format!("namespaces: there must be 1 to {MAX_NAMESPACES}"));
    }
    if plan.steps.windows(2).any(|pair| pair[0].at > pair[1].at) {
        return Err("steps: they must be in order".into());
    }
    for (number, step) in plan.steps.iter().enumerate() {
        let (named, namespace) = references(&step.what);
        if let Some(cluster) = named.iter().find(|cluster| **cluster >= clusters) {
            return Err(format!("step {number}: there is no cluster {cluster}"));
        }
        if namespace.is_some_and(|namespace| namespace >= plan.namespaces.len()) {
            return Err(format!("step {number}: there is no such namespace"));
        }
        if let StepKind::Move(cluster, shard, _) = step.what
            && !(1..=plan.shards[cluster]).contains(&shard)
        {
            return Err(format!("step {number}: there is no shard {shard}"));
        }
    }
    Ok(())
}

/// The clusters and the namespace to which a step refers.
pub(crate) fn references(what: &StepKind) -> (Vec<usize>, Option<usize>) {
    match what {
        StepKind::Register(namespace) | StepKind::Remove(namespace) => (Vec::new(), Some(*namespace)),
        StepKind::Client(request) => (vec![request.from], Some(request.namespace)),
        StepKind::FailOver { namespace, to, by } => (vec![*to, *by], Some(*namespace)),
        StepKind::HandOver { namespace, to } => (vec![*to], Some(*namespace)),
        StepKind::AbortHandover(namespace) | StepKind::CutAtSwitch { namespace, .. } => (Vec::new(), Some(*namespace)),
        StepKind::MoveIds { namespace, to, by, .. } => (by.iter().chain([to]).copied().collect(), Some(*namespace)),
        StepKind::Edit { namespace, by } | StepKind::Coalesce { namespace, by } => (vec![*by], Some(*namespace)),
        StepKind::Join(cluster)
        | StepKind::Leave(cluster)
        | StepKind::Crash(cluster, _)
        | StepKind::BackUp(cluster)
        | StepKind::SwapBackups(cluster)
        | StepKind::Restore(cluster, _)
        | StepKind::Pause(cluster, _)
        | StepKind::Move(cluster, ..)
        | StepKind::Skew(cluster, _)
        | StepKind::Drift(cluster, ..)
        | StepKind::Stall(cluster, _)
        | StepKind::LoseMatchingTasks(cluster)
        | StepKind::DeclareDead(cluster)
        | StepKind::Damage(cluster, _)
        | StepKind::Full(cluster, _) => (vec![*cluster], None),
        StepKind::Cut(from, to, _)
        | StepKind::Congest(from, to, _)
        | StepKind::Slow(from, to, ..)
        | StepKind::Break(from, to)
        | StepKind::Disconnect(from, to, _) => (vec![*from, *to], None),
    }
}

/// Serde support for the durations of a plan.
pub(crate) mod time {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{time:?}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        replicator::durations::parse_key(&text).ok_or_else(|| D::Error::custom(format!("{text:?} is not a duration")))
    }

    /// The same for optional durations.
    pub(crate) mod optional {
        use serde::Serialize;

        use super::{Deserialize, Deserializer, Duration, Serializer};

        #[derive(Deserialize, Serialize)]
        struct Time(#[serde(with = "super")] Duration);

        pub(crate) fn serialize<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
            time.map(Time).serialize(to)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
            Ok(Option::<Time>::deserialize(from)?.map(|time| time.0))
        }
    }
}

/// Clusters have one-letter names, and there are only this many.
const MAX_CLUSTERS: usize = 5;
/// More shards than any plan needs.
const MAX_SHARDS: u32 = 64;
/// More namespaces than any plan needs.
const MAX_NAMESPACES: usize = 16;
