//! A whole scenario file.

use std::{fmt, path::Path, time::Duration};

use config::{LoadError, Problem};

use crate::{
    alteration::{Alteration, Table, TableHarm},
    command_line::CommandLine,
    deployment::Deployment,
    expectation::{Check, Expectation},
    fault::Fault,
    fields::{Fields, choose},
    notation::{list, text, time},
    operation::{Call, Operation, Request},
    step::{Action, Step},
    workload::{Instruction, Load},
};

/// A scenario. Every name in it is one of its deployment's.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// A title for reports.
    pub name: Option<String>,
    /// What runs.
    pub deployment: Deployment,
    /// The clusters that built-in workers poll. If there is none, they use the load balancer.
    pub workers: Vec<String>,
    /// The steady load.
    pub load: Vec<Load>,
    /// How long the load runs, and steps may fire.
    pub duration: Duration,
    /// What happens.
    pub steps: Vec<Step>,
    /// The operations with which the operator finishes, once all faults are repaired.
    pub finally: Vec<Step>,
    /// What must be true at the end.
    pub expect: Vec<Expectation>,
    /// How many seeds a simulation runs.
    pub seeds: u64,
    /// The first of them.
    pub first_seed: u64,
}

impl Scenario {
    /// The most seeds of one simulation.
    pub const MAX_SEEDS: u64 = 100_000;

    /// Reads a file.
    ///
    /// # Errors
    ///
    /// A line for each problem, which begins with `FILE:LINE:`.
    pub fn load(file: &Path) -> Result<Self, String> {
        let describe = |problem: Problem| {
            let line = problem.line.map(|line| format!(":{line}")).unwrap_or_default();
            format!("{}{line}: {}", file.display(), Problem { line: None, ..problem })
        };
        config::strict::load(file, |text| Self::parse(text, file.parent().unwrap_or(file))).map_err(|error| match error
        {
            LoadError::Unreadable { .. } => error.to_string(),
            LoadError::Refused { problems, .. } => Vec::from_iter(problems.into_iter().map(describe)).join("\n"),
        })
    }

    /// Parses the text of a file in `folder`.
    ///
    /// # Errors
    ///
    /// Every problem in the text.
    pub fn parse(text: &str, folder: &Path) -> Result<Self, Vec<Problem>> {
        config::strict::parse(text, |root, report| {
            Some(Fields::read(root, report, |fields| Self::read(fields, folder)))
        })
        .map_err(|problems| problems.into_iter().map(|problem| explain_no_break_space(problem, text)).collect())
    }

    /// The steps, and then those of `finally`.
    pub fn all_steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().chain(&self.finally)
    }

    /// What its operations ask for.
    pub fn requests(&self) -> impl Iterator<Item = &Request> {
        self.all_steps().filter_map(|step| match &step.action {
            Action::Operation(operation) => Some(&operation.request),
            _ => None,
        })
    }

    /// Whether `expect` has this.
    #[must_use]
    pub fn expects(&self, check: &Check) -> bool {
        self.expect.iter().any(|it| it.check == *check)
    }

    /// The first part that local clusters cannot do, and its line if it has one.
    #[must_use]
    pub fn needs_simulation(&self) -> Option<(Option<u32>, String)> {
        let step = self.steps.iter().find(|step| step.action.needs_simulation());
        let truthful = self.expect.iter().find(|it| it.check == Check::Truthful);
        let key = self.deployment.retention.map(|_| "retention").or(self.deployment.max_events.map(|_| "maxEvents"));
        step.map(|step| (Some(step.line), format!("{{{}}}", step.action)))
            .or_else(|| truthful.map(|it| (Some(it.line), format!("{{{}}}", it.check))))
            .or_else(|| key.map(|key| (None, key.into())))
    }

    /// Whether a step changes a clock.
    #[must_use]
    pub fn has_clock_fault(&self) -> bool {
        self.steps.iter().any(|step| matches!(&step.action, Action::Fault(fault, _) if fault.is_of_clock()))
    }

    /// Whether a step damages a run or a table.
    #[must_use]
    pub fn has_damage(&self) -> bool {
        let damages =
            |action: &Action| matches!(action, Action::Damage(_) | Action::Alteration(Alteration::DamageTable(..)));
        self.steps.iter().any(|step| damages(&step.action))
    }

    /// Whether a step gives a database a new primary. If a member is silent then, the cluster cannot tell that from a restore.
    #[must_use]
    pub fn has_switchover(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Alteration(Alteration::SwitchDatabase(_))))
    }

    /// Whether a step restores a database, which may lose writes under any policy.
    #[must_use]
    pub fn has_restore(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(step.action, Action::Restore(_) | Action::Alteration(Alteration::DamageTable(_, Table::All, _)))
        })
    }

    /// Whether a step takes a database away, or gives its cluster up. Only an operator can then put the deployment in order.
    #[must_use]
    pub fn loses_database(&self) -> bool {
        self.all_steps().any(|step| match &step.action {
            Action::LoseDatabase(_) | Action::Fault(Fault::MissingVolume(_), _) => true,
            Action::Operation(Operation { request: Request::Command { line, .. }, .. }) => line.gives_up_cluster(),
            _ => false,
        })
    }

    /// The commands of `meridian` that it runs, each with its line in the file.
    pub fn commands(&self) -> impl Iterator<Item = (u32, &CommandLine)> {
        self.all_steps().filter_map(|step| match &step.action {
            Action::Operation(Operation { request: Request::Command { line, .. }, .. }) => Some((step.line, line)),
            _ => None,
        })
    }

    /// The built-in workflows that it starts: the namespace and the steps of each kind.
    pub fn workflows(&self) -> impl Iterator<Item = (&str, &[Instruction])> {
        let single = self.all_steps().filter_map(|step| match &step.action {
            Action::Operation(Operation {
                request: Request::Workflow { namespace, call: Call::Start(steps), .. },
                ..
            }) => Some((namespace.as_str(), &steps[..])),
            _ => None,
        });
        self.load.iter().map(|it| (it.namespace.as_str(), &it.steps[..])).chain(single)
    }

    fn read(fields: &mut Fields<'_, '_>, folder: &Path) -> Self {
        let deployment = Deployment::read(fields, folder);
        let duration = fields.duration("duration").unwrap_or(DURATION);
        let mut backed_up = Vec::new();
        let steps = fields.maps("steps", |fields| {
            let step = Step::read(fields, &deployment)?;
            if step.at.as_ref().is_some_and(|at| duration <= *at.end()) {
                fields.problem("at", format!("is not before the end, at {}; set a longer `duration`", time(duration)));
            }
            match &step.action {
                Action::Backup(backup) => backed_up.push(backup.clone()),
                Action::Restore(wanted) if !backed_up.iter().any(|taken| wanted.is_met_by(taken)) => fields
                    .problem("restore", format!("needs an earlier step with `{}`", Action::Backup(wanted.clone()))),
                Action::Alteration(Alteration::DamageTable(cluster, _, TableHarm::RollBack))
                    if backed_up.iter().all(|taken| taken.cluster != *cluster) =>
                {
                    fields.problem("how", format!("needs an earlier step with `backup: {cluster}`"));
                }
                _ => {}
            }
            Some(step)
        });
        let finally = fields.maps("finally", |fields| {
            let step = Step::read(fields, &deployment)?;
            if step.at.is_some() || step.when.is_some() || !matches!(step.action, Action::Operation(_)) {
                fields.problem("", "must be an operation without `at` and `when`; put anything else into `steps`");
            }
            Some(step)
        });
        let load = fields.maps("load", |load| Some(Load::read(load, &deployment)));
        if MAX_WORKFLOWS < load.iter().map(|it| it.rate * duration.as_secs_f64()).sum() {
            fields.problem("load", format!("starts more than {MAX_WORKFLOWS} workflows; lower `rate` or `duration`"));
        }
        let expect = fields.map("expect", |expect| Expectation::read_all(expect, &deployment)).unwrap_or_default();
        if load.iter().all(|it| it.via.is_some()) && expect.iter().any(|it| matches!(it.check, Check::Rto(_))) {
            fields.problem("expect.rto", "is measured by the load that has no `via`; add `load: [{rate: 5/s}]`");
        }
        Self {
            name: fields.text("name"),
            workers: fields.list("workers", |name| choose(name, deployment.cluster_names())).unwrap_or_default(),
            seeds: fields.number("seeds", 1..=Self::MAX_SEEDS).unwrap_or(SEEDS),
            first_seed: fields.number("firstSeed", 0..=u64::MAX).unwrap_or(1),
            deployment,
            load,
            duration,
            steps,
            finally,
            expect,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.iter().try_for_each(|name| writeln!(f, "name: {}", text(name)))?;
        self.deployment.fmt(f)?;
        if !self.workers.is_empty() {
            writeln!(f, "workers: {}", list(&self.workers))?;
        }
        write_maps(f, "load", &self.load)?;
        writeln!(f, "duration: {}", time(self.duration))?;
        write_maps(f, "steps", &self.steps)?;
        write_maps(f, "finally", &self.finally)?;
        if !self.expect.is_empty() {
            writeln!(
                f,
                "expect: {{{}}}",
                Vec::from_iter(self.expect.iter().map(|it| it.check.to_string())).join(", ")
            )?;
        }
        writeln!(f, "seeds: {}\nfirstSeed: {}", self.seeds, self.first_seed)
    }
}

/// Text that was copied from a web page often has a no-break space after a key. YAML takes it for a letter, and may notice
/// only in the next line.
fn explain_no_break_space(mut problem: Problem, text: &str) -> Problem {
    let is_near = |number: u32| problem.line.is_none_or(|line| line == number || line == number + 1);
    let is_misplaced =
        |line: &str| line.contains(":\u{a0}") || line.trim_start_matches([' ', '-']).starts_with('\u{a0}');
    if let Some((number, _)) = (1..).zip(text.lines()).find(|(number, line)| is_near(*number) && is_misplaced(line)) {
        problem.text += &format!("; line {number} has a no-break space (U+00A0), where YAML needs an ordinary space");
    }
    problem
}

fn write_maps(f: &mut fmt::Formatter<'_>, key: &str, maps: &[impl fmt::Display]) -> fmt::Result {
    if !maps.is_empty() {
        writeln!(f, "{key}:")?;
    }
    maps.iter().try_for_each(|map| writeln!(f, "  - {{{map}}}"))
}

const DURATION: Duration = Duration::from_secs(60);
const SEEDS: u64 = 20;

/// A simulation keeps all histories in memory.
const MAX_WORKFLOWS: f64 = 50_000.0;
