//! A test case: a world, and where it comes from.

use std::path::PathBuf;

use conversations::{generated, script::ALL};
use simulations::{plan::Plan, plans::Plans, run, scenario::Scenario, world::Outcome};

/// A test case.
#[derive(Clone, Debug)]
pub(crate) enum Case {
    /// A seed that once failed, and the invariant that it violated.
    Corpus(u64, String),
    /// A plan that once failed.
    CorpusPlan(PathBuf, Box<Plans>),
    /// A seed: its world, a written conversation, and one or two generated ones.
    Seed(u64),
    /// Only the world of a seed.
    World(u64),
    /// A scripted scenario.
    Scenario(&'static Scenario),
    /// A plan in a file.
    Plan(PathBuf, Box<Plans>),
}

impl Case {
    pub(crate) fn plans(&self) -> Plans {
        match self {
            Self::Corpus(seed, _) | Self::Seed(seed) | Self::World(seed) => Plans::of_seed(*seed),
            Self::Scenario(scenario) => (scenario.script)().plan().clone().into(),
            Self::CorpusPlan(_, plans) | Self::Plan(_, plans) => plans.as_ref().clone(),
        }
    }

    /// The plan of the shard-level world.
    pub(crate) fn plan(&self) -> Plan {
        self.plans().world
    }

    /// What the case revealed when it failed before.
    pub(crate) fn note(&self) -> Option<&str> {
        match self {
            Self::Corpus(_, note) => Some(note),
            Self::CorpusPlan(_, plans) | Self::Plan(_, plans) => plans.note.as_deref(),
            Self::Seed(_) | Self::World(_) | Self::Scenario(_) => None,
        }
    }

    /// Runs the case to completion.
    pub(crate) fn run(&self, keeps_lines: bool) -> Outcome {
        match self {
            Self::Scenario(scenario) => scenario.run(),
            Self::Corpus(seed, _) | Self::World(seed) => run::seed(*seed, keeps_lines),
            Self::Seed(seed) => {
                let outcome = run::seed(*seed, keeps_lines);
                let conversation = outcome.violation.is_none().then(|| failing_conversation(*seed, keeps_lines));
                conversation.flatten().unwrap_or(outcome)
            }
            Self::CorpusPlan(_, plans) | Self::Plan(_, plans) => run::plans(plans, keeps_lines),
        }
    }

    /// The case's group in reports.
    pub(crate) fn group(&self) -> &'static str {
        match self {
            Self::Corpus(..) | Self::CorpusPlan(..) => "corpus",
            Self::Seed(_) | Self::World(_) => "fresh",
            Self::Scenario(_) => "scenario",
            Self::Plan(..) => "plan",
        }
    }

    /// The case's name in a title.
    pub(crate) fn title(&self) -> String {
        match self {
            Self::Corpus(seed, _) | Self::Seed(seed) | Self::World(seed) => format!("Seed {seed}"),
            Self::Scenario(scenario) => format!("Scenario {}", scenario.name),
            Self::CorpusPlan(file, _) | Self::Plan(file, _) => format!("Plan {}", file.display()),
        }
    }

    /// The case's name, which is also the argument of `simulate replay` that replays it.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Corpus(seed, _) | Self::Seed(seed) | Self::World(seed) => seed.to_string(),
            Self::Scenario(scenario) => format!("--scenario {}", scenario.name),
            Self::CorpusPlan(file, _) | Self::Plan(file, _) => format!("--plan {}", file.display()),
        }
    }
}

/// The first conversation of a seed that violates an invariant.
pub(crate) fn failing_conversation(seed: u64, keeps_lines: bool) -> Option<Outcome> {
    let if_failed = |outcome: Outcome| outcome.violation.is_some().then_some(outcome);
    if_failed(conversations::run_seed(&ALL, seed, keeps_lines))
        .or_else(|| if_failed(generated::run_seed(seed, keeps_lines)))
}
