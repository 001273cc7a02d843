//! The steps of a scenario, and when they fire.

use std::{fmt, mem::discriminant, ops::RangeInclusive, time::Duration};

use config::Problem;

use crate::{
    alteration::Alteration,
    deployment::Deployment,
    fault::Fault,
    fields::{Fields, choose, duration, name_of, named},
    notation::{flag, option, text, time},
    operation::Operation,
};

/// A step waits for `at`, or else for the step before it. Then it waits for `when`, and then for `after`.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Its line in the file.
    pub line: u32,
    /// A time since the scenario began. Each seed draws one from the range.
    pub at: Option<RangeInclusive<Duration>>,
    /// A condition.
    pub when: Option<Condition>,
    /// A delay. Each seed draws one from the range.
    pub after: Option<RangeInclusive<Duration>>,
    /// What it does.
    pub action: Action,
    /// Whether the scenario may end before the step fires.
    pub is_optional: bool,
}

/// What a step does. A fault without a duration lasts until it is repaired.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Injects a fault.
    Fault(Fault, Option<Duration>),
    /// Injects this many faults, which the seed draws.
    AnyFault(u64, Option<Duration>),
    /// Repairs the faults that name a member, or all.
    Repair(Option<String>),
    /// Backs a cluster's database up.
    Backup(Backup),
    /// Kills a cluster, and starts it on a backup.
    Restore(Backup),
    /// Kills a member, and starts it on an empty database. Its backups stay.
    LoseDatabase(String),
    /// Kills a cluster, damages one of its runs, and starts it again.
    Damage(Damage),
    /// Changes machines or tables.
    Alteration(Alteration),
    /// Calls a cluster.
    Operation(Operation),
}

/// Damage to a stored run.
#[derive(Clone, Debug, PartialEq)]
pub struct Damage {
    /// The cluster.
    pub cluster: String,
    /// What happens to the run.
    pub how: Harm,
    /// The run's workflow ID. Without one, it is the first run that can be damaged that way, and an open one if possible.
    pub workflow: Option<String>,
}

/// What happens to a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Harm {
    /// A byte of its record changes.
    ChangeRecord,
    /// A byte of one of its items changes.
    ChangeItem,
    /// A byte of its events changes.
    ChangeEvents,
    /// One of its items is lost.
    DropItem,
    /// One of its tasks is lost.
    DropTask,
    /// Its record and items are those of the cluster's latest backup again.
    RollBack,
}

impl Harm {
    /// Each harm with its name in a file.
    pub const NAMES: [(&str, Self); 6] = [
        ("changeRecord", Self::ChangeRecord),
        ("changeItem", Self::ChangeItem),
        ("changeEvents", Self::ChangeEvents),
        ("dropItem", Self::DropItem),
        ("dropTask", Self::DropTask),
        ("rollBack", Self::RollBack),
    ];
}

/// A backup of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    /// The cluster.
    pub cluster: String,
    /// Tells it from the cluster's other backups. A restore without a name takes the latest.
    pub name: Option<String>,
}

impl Backup {
    /// Whether a restore that asks for this backup can use `taken`.
    #[must_use]
    pub fn is_met_by(&self, taken: &Self) -> bool {
        self.cluster == taken.cluster && (self.name.is_none() || self.name == taken.name)
    }
}

/// What a step can wait for.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// A namespace is active in a cluster.
    Active {
        /// The namespace.
        namespace: String,
        /// The cluster.
        cluster: String,
    },
    /// Something happens.
    Event {
        /// What happens.
        event: Event,
        /// Whether the step also waits until all clusters have the history of the event's workflow.
        is_replicated: bool,
    },
}

/// Something that happens at one moment.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A client or a worker first hears of a run of this workflow type.
    WorkflowStarts(String),
    /// A worker is about to get an activity of this type.
    ActivityStarts(String),
    /// The completion of an activity of this type is acknowledged.
    ActivityCompletes(String),
    /// A cluster is about to get a client's signal of this name.
    SignalArrives(String),
    /// A client's signal of this name is acknowledged.
    SignalAccepted(String),
    /// A cluster is about to get an update of this name.
    UpdateArrives(String),
    /// A client is about to hear that an update of this name was accepted, or has completed.
    UpdateAccepted(String),
    /// A cluster is about to get a workflow's command to start a child of this type.
    ChildStarts(String),
    /// A worker is about to hear that a child of this type has completed or failed.
    ChildCompletes(String),
    /// A cluster is about to get the command to start a timer from a workflow of this type.
    TimerStarts(String),
    /// A worker is about to hear that a timer has fired in a workflow of this type.
    TimerFires(String),
    /// A graceful `failover` step reports this phase.
    Handover(String),
}

/// Makes an event from its type or name.
type NewEvent = fn(String) -> Event;

impl Event {
    const KEYS: [(&str, NewEvent); 12] = [
        ("workflowStarts", Self::WorkflowStarts),
        ("activityStarts", Self::ActivityStarts),
        ("activityCompletes", Self::ActivityCompletes),
        ("signalArrives", Self::SignalArrives),
        ("signalAccepted", Self::SignalAccepted),
        ("updateArrives", Self::UpdateArrives),
        ("updateAccepted", Self::UpdateAccepted),
        ("childStarts", Self::ChildStarts),
        ("childCompletes", Self::ChildCompletes),
        ("timerStarts", Self::TimerStarts),
        ("timerFires", Self::TimerFires),
        ("handover", Self::Handover),
    ];

    /// The event of the condition `key: name`, if there is such a key.
    #[must_use]
    pub fn new(key: &str, name: String) -> Option<Self> {
        Self::KEYS.into_iter().find(|(known, _)| *known == key).map(|(_, new)| new(name))
    }

    /// The key of its condition.
    #[must_use]
    pub fn key(&self) -> &'static str {
        let is_this = |new: &NewEvent| discriminant(&new(String::new())) == discriminant(self);
        Self::KEYS.into_iter().find(|(_, new)| is_this(new)).expect("each has a key").0
    }

    /// The value of its condition: a type, a name or a phase.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::WorkflowStarts(name)
        | Self::ActivityStarts(name)
        | Self::ActivityCompletes(name)
        | Self::SignalArrives(name)
        | Self::SignalAccepted(name)
        | Self::UpdateArrives(name)
        | Self::UpdateAccepted(name)
        | Self::ChildStarts(name)
        | Self::ChildCompletes(name)
        | Self::TimerStarts(name)
        | Self::TimerFires(name)
        | Self::Handover(name)) = self;
        name
    }
}

/// Parses a step that injects or repairs a fault, or backs up, restores or destroys a database, and that waits for nothing.
///
/// # Errors
///
/// Every problem in the text.
pub fn parse_fault(text: &str, deployment: &Deployment) -> Result<Action, Vec<Problem>> {
    let keys = [&Fault::KEYS[..], &MAINTENANCE].concat();
    config::strict::parse(text, |root, report| {
        Fields::read(root, report, |fields| Action::read(&keys, fields, deployment))
    })
}

impl Step {
    pub(crate) fn read(fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        Some(Self {
            line: fields.line(""),
            at: fields.parsed("at", times),
            when: fields.map("when", |when| Condition::read(when, deployment)).flatten(),
            after: fields.parsed("after", times),
            is_optional: fields.flag("optional"),
            action: Action::read(&Action::keys(), fields, deployment)?,
        })
    }
}

fn times(text: &str) -> Result<RangeInclusive<Duration>, String> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    Some(duration(first)?..=duration(last)?)
        .filter(|it| !it.is_empty())
        .ok_or_else(|| "the earlier time comes first: 5s..8s".into())
}

impl Action {
    /// Whether local clusters cannot do it: each is a single process of this release, on SQLite.
    #[must_use]
    pub fn needs_simulation(&self) -> bool {
        match self {
            Self::Fault(Fault::Kill(target) | Fault::Freeze(target), _) => target.process.is_some(),
            Self::Fault(fault, _) => matches!(
                fault,
                Fault::Stop(_)
                    | Fault::IsolateProcess(..)
                    | Fault::BreakLink(_)
                    | Fault::FlakyDatabase(_)
                    | Fault::DriftClock(..)
                    | Fault::SecondCopy(_)
            ),
            Self::Alteration(_) => true,
            _ => false,
        }
    }

    pub(crate) fn keys() -> Vec<&'static str> {
        Fault::KEYS
            .into_iter()
            .chain(Fault::SIMULATED_KEYS)
            .chain(["anyFault"])
            .chain(MAINTENANCE)
            .chain(Alteration::KEYS)
            .chain(Operation::keys())
            .collect()
    }

    fn read(keys: &[&'static str], fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let Some(key) = fields.one_of(keys) else {
            // They may well be right for the action that was meant.
            OPTIONS.into_iter().for_each(|option| _ = fields.has(option));
            return None;
        };
        Some(match key {
            "repair" => {
                let member = fields.parsed(key, |name| choose(name, deployment.members().chain(["all"])))?;
                Self::Repair(Some(member).filter(|it| it != "all"))
            }
            "backup" => Self::Backup(Backup { name: fields.text("as"), cluster: deployment.cluster(fields, key)? }),
            "restore" => Self::Restore(Backup { name: fields.text("from"), cluster: deployment.cluster(fields, key)? }),
            "loseDatabase" => Self::LoseDatabase(fields.parsed(key, |name| choose(name, deployment.members()))?),
            "damage" => Self::Damage(Damage {
                workflow: fields.text("workflow"),
                how: fields.require("how", "changeEvents").parsed("how", |text| named(text, &Harm::NAMES))?,
                cluster: deployment.cluster(fields, key)?,
            }),
            "anyFault" => Self::AnyFault(fields.number(key, 1..=2).unwrap_or_default(), fields.duration("for")),
            _ if Fault::KEYS.contains(&key) || Fault::SIMULATED_KEYS.contains(&key) => {
                let lasts = fields.duration("for");
                Self::Fault(Fault::read(key, fields, deployment)?, lasts)
            }
            _ if Alteration::KEYS.contains(&key) => Self::Alteration(Alteration::read(key, fields, deployment)?),
            _ => Self::Operation(Operation::read(key, fields, deployment)?),
        })
    }
}

impl Condition {
    fn read(fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let key = fields.one_of(&[&["active"][..], &Event::KEYS.map(|(key, _)| key)].concat())?;
        let event = match key {
            "active" => {
                return Some(Self::Active {
                    namespace: deployment.namespace(fields),
                    cluster: deployment.cluster(fields, key)?,
                });
            }
            "handover" => Event::Handover(fields.parsed(key, |phase| choose(phase, ["draining", "switching"]))?),
            _ => Event::new(key, fields.text(key)?)?,
        };
        Some(Self::Event { event, is_replicated: key != "handover" && fields.flag("replicated") })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = |range: &RangeInclusive<Duration>| match (time(*range.start()), time(*range.end())) {
            (first, last) if first == last => first,
            (first, last) => format!("{first}..{last}"),
        };
        self.at.iter().try_for_each(|at| write!(f, "at: {}, ", times(at)))?;
        self.when.iter().try_for_each(|when| write!(f, "when: {{{when}}}, "))?;
        self.after.iter().try_for_each(|after| write!(f, "after: {}, ", times(after)))?;
        write!(f, "{}{}", self.action, flag("optional", self.is_optional))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault(fault, lasts) => write!(f, "{fault}{}", option("for", lasts.map(time))),
            Self::AnyFault(count, lasts) => write!(f, "anyFault: {count}{}", option("for", lasts.map(time))),
            Self::Repair(member) => write!(f, "repair: {}", text(member.as_deref().unwrap_or("all"))),
            Self::Backup(Backup { cluster, name }) => {
                write!(f, "backup: {}{}", text(cluster), option("as", name.as_deref().map(text)))
            }
            Self::Restore(Backup { cluster, name }) => {
                write!(f, "restore: {}{}", text(cluster), option("from", name.as_deref().map(text)))
            }
            Self::LoseDatabase(member) => write!(f, "loseDatabase: {}", text(member)),
            Self::Damage(Damage { cluster, how, workflow }) => {
                write!(
                    f,
                    "damage: {}, how: {}{}",
                    text(cluster),
                    name_of(*how, &Harm::NAMES),
                    option("workflow", workflow.as_deref().map(text))
                )
            }
            Self::Alteration(alteration) => alteration.fmt(f),
            Self::Operation(operation) => operation.fmt(f),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Active { namespace, cluster } => {
                write!(f, "active: {}, namespace: {}", text(cluster), text(namespace))
            }
            Self::Event { event, is_replicated } => {
                write!(f, "{}: {}{}", event.key(), text(event.name()), flag("replicated", *is_replicated))
            }
        }
    }
}

const MAINTENANCE: [&str; 5] = ["repair", "backup", "restore", "loseDatabase", "damage"];

/// The keys that some actions take besides their own.
pub(crate) const OPTIONS: [&str; 22] = [
    "for",
    "by",
    "oneWay",
    "namespace",
    "via",
    "to",
    "force",
    "withoutQuorum",
    "prefix",
    "percent",
    "steps",
    "result",
    "error",
    "mayFail",
    "as",
    "from",
    "killAfter",
    "matching",
    "how",
    "workflow",
    "table",
    "shards",
];
