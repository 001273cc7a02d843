//! The built-in workflows, and the rates at which they are started.

use std::{fmt, str::FromStr, time::Duration};

use crate::{
    deployment::Deployment,
    fields::{Fields, choose, duration},
    notation::{list, option, text, time},
};

/// Workflows that start at a steady rate. Their client also sends the signals, updates and cancellations that they wait for.
#[derive(Clone, Debug, PartialEq)]
pub struct Load {
    /// Where they run.
    pub namespace: String,
    /// Starts per second.
    pub rate: f64,
    /// What each does.
    pub steps: Vec<Instruction>,
    /// The cluster that the client calls; `None` for the load balancer.
    pub via: Option<String>,
    /// How long a workflow's client waits before each further call.
    pub interval: Duration,
}

/// A step of a built-in workflow.
#[derive(Clone, Debug, PartialEq)]
pub enum Instruction {
    /// Runs an activity of this type, which takes this long.
    Activity(String, Duration),
    /// Waits for a timer.
    Sleep(Duration),
    /// Waits for a signal.
    Signal,
    /// Waits for an update.
    Update,
    /// Waits for a request to cancel the workflow.
    Cancel,
    /// Runs a child workflow with one activity, which takes this long.
    Child(Duration),
    /// Runs a Nexus operation, whose handler is a workflow with one activity, which takes this long.
    Nexus(Duration),
    /// Leaves the remaining steps to a new run.
    ContinueAsNew,
    /// Makes each workflow task of the run take this long, as a local activity does.
    SlowTasks(Duration),
}

impl Load {
    pub(crate) fn read(fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Self {
        let rate = fields.require("rate", "5/s").parsed("rate", |text| {
            let rate = text.strip_suffix("/s").and_then(|number| number.parse().ok());
            rate.filter(|rate| (0.01..=1_000.0).contains(rate))
                .ok_or_else(|| "a rate from 0.01/s to 1000/s is required".into())
        });
        Self {
            namespace: deployment.namespace(fields),
            rate: rate.unwrap_or_default(),
            steps: Instruction::read_all(fields),
            via: deployment.cluster(fields, "via"),
            interval: fields.duration("interval").unwrap_or(INTERVAL),
        }
    }
}

impl Instruction {
    /// The key `steps`; by default one activity.
    pub(crate) fn read_all(fields: &mut Fields<'_, '_>) -> Vec<Self> {
        let steps = fields.list("steps", str::parse).unwrap_or_else(|| vec![Self::default()]);
        if MAX_INSTRUCTIONS < steps.len() {
            fields.problem("steps", format!("has more than {MAX_INSTRUCTIONS} steps"));
        }
        steps
    }
}

impl Default for Instruction {
    fn default() -> Self {
        Self::Activity("work".into(), Duration::ZERO)
    }
}

impl FromStr for Instruction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words = Vec::from_iter(text.split_whitespace());
        choose(
            words.first().unwrap_or(&""),
            ["activity", "sleep", "signal", "update", "cancel", "child", "nexus", "continueAsNew", "slowTasks"],
        )?;
        Ok(match words[..] {
            ["activity"] => Self::default(),
            ["activity", name] if duration(name).is_err() => Self::Activity(name.into(), Duration::ZERO),
            ["activity", name, takes] => Self::Activity(name.into(), duration(takes)?),
            ["activity", ..] => return Err("write it as `activity charge` or `activity charge 2s`".into()),
            ["sleep", time] => Self::Sleep(duration(time)?.max(Duration::from_millis(1))),
            ["sleep", ..] => return Err("write it as `sleep 5s`".into()),
            ["signal"] => Self::Signal,
            ["update"] => Self::Update,
            ["cancel"] => Self::Cancel,
            ["child"] => Self::Child(Duration::ZERO),
            ["child", takes] => Self::Child(duration(takes)?),
            ["nexus"] => Self::Nexus(Duration::ZERO),
            ["nexus", takes] => Self::Nexus(duration(takes)?),
            ["child" | "nexus", ..] => return Err("this step takes at most a duration, such as `2s`".into()),
            ["continueAsNew"] => Self::ContinueAsNew,
            ["slowTasks", takes] => Self::SlowTasks(duration(takes)?),
            ["slowTasks", ..] => return Err("write it as `slowTasks 2s`".into()),
            _ => return Err("this step is a single word".into()),
        })
    }
}

impl fmt::Display for Instruction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Activity(..) if *self == Self::default() => f.write_str("activity"),
            Self::Activity(name, Duration::ZERO) if duration(name).is_err() => write!(f, "activity {name}"),
            Self::Activity(name, takes) => write!(f, "activity {name} {}", time(*takes)),
            Self::Sleep(length) => write!(f, "sleep {}", time(*length)),
            Self::Signal => f.write_str("signal"),
            Self::Update => f.write_str("update"),
            Self::Cancel => f.write_str("cancel"),
            Self::Child(Duration::ZERO) => f.write_str("child"),
            Self::Child(takes) => write!(f, "child {}", time(*takes)),
            Self::Nexus(Duration::ZERO) => f.write_str("nexus"),
            Self::Nexus(takes) => write!(f, "nexus {}", time(*takes)),
            Self::ContinueAsNew => f.write_str("continueAsNew"),
            Self::SlowTasks(takes) => write!(f, "slowTasks {}", time(*takes)),
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let via = option("via", self.via.as_deref().map(text));
        let interval = option("interval", (self.interval != INTERVAL).then(|| time(self.interval)));
        write!(
            f,
            "namespace: {}, rate: {}/s, steps: {}{via}{interval}",
            text(&self.namespace),
            self.rate,
            list(&self.steps)
        )
    }
}

const MAX_INSTRUCTIONS: usize = 100;
const INTERVAL: Duration = Duration::from_millis(500);
