//! Faults, and the combined effect of those that overlap.

use std::{collections::BTreeSet, fmt, time::Duration};

use crate::{
    deployment::Deployment,
    fields::{Fields, choose, duration},
    notation::{flag, list, text, time},
};

/// A condition that lasts until it is repaired.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// As by SIGKILL. The database stays.
    Kill(Target),
    /// As by SIGSTOP. Connections stay open.
    Freeze(Target),
    /// All links of a member are cut. Applications still reach it.
    Isolate(String),
    /// Nothing passes between two members.
    Cut([String; 2]),
    /// Nothing passes from the first member to the second.
    CutOneWay([String; 2]),
    /// The round trip between two members takes this much longer.
    SlowLink([String; 2], Duration),
    /// Each write of a cluster takes this much longer.
    SlowDatabase(String, Duration),
    /// A cluster's database refuses writes.
    FullDatabase(String),
    /// A member runs on an empty database, as if its volume were not mounted. The repair brings its own database back.
    MissingVolume(String),
    /// A member's wall clock is ahead by this many nanoseconds, or behind.
    SkewClock(String, i64),
    /// The activities fail that workers report through a cluster.
    FailWorkers(String),
    /// A member gets no answer from its name server. A running process remembers the addresses of the other members. One that starts
    /// meanwhile cannot call them.
    CutNameServer(String),
    /// As by SIGTERM, and by SIGKILL if the shutdown takes too long.
    Stop(Target),
    /// The process with this index reaches none of its cluster's other processes. It still reaches the database and other members.
    IsolateProcess(String, usize),
    /// The connections between two members break twice a second.
    BreakLink([String; 2]),
    /// A cluster's database refuses some calls, and leaves the outcome of some commits unknown.
    FlakyDatabase(String),
    /// A member's clocks gain this many nanoseconds in a second, or lose them.
    DriftClock(String, i64),
    /// A copy of a cluster's database runs on a spare machine, with the cluster's configuration.
    SecondCopy(String),
}

/// A member, or one of its processes: `a`, `a/2`.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The cluster or witness.
    pub member: String,
    /// The index of the process. The file counts from 1.
    pub process: Option<usize>,
}

/// The faults that are in effect.
#[derive(Clone, Debug, Default)]
pub struct Faults(pub Vec<Fault>);

impl Fault {
    /// The keys that name a fault.
    pub const KEYS: [&str; 11] = [
        "kill",
        "freeze",
        "isolate",
        "cut",
        "slowLink",
        "slowDatabase",
        "fullDatabase",
        "missingVolume",
        "skewClock",
        "failWorkers",
        "cutNameServer",
    ];

    /// The keys of the faults that only a simulation has.
    pub(crate) const SIMULATED_KEYS: [&str; 5] = ["stop", "breakLink", "flakyDatabase", "driftClock", "secondCopy"];

    /// Whether it changes only a clock.
    #[must_use]
    pub fn is_of_clock(&self) -> bool {
        matches!(self, Self::SkewClock(..) | Self::DriftClock(..))
    }

    /// The members that it names.
    #[must_use]
    pub fn members(&self) -> &[String] {
        match self {
            Self::Kill(Target { member, .. })
            | Self::Freeze(Target { member, .. })
            | Self::Stop(Target { member, .. })
            | Self::Isolate(member)
            | Self::IsolateProcess(member, _)
            | Self::FlakyDatabase(member)
            | Self::DriftClock(member, _)
            | Self::SecondCopy(member)
            | Self::SlowDatabase(member, _)
            | Self::FullDatabase(member)
            | Self::MissingVolume(member)
            | Self::FailWorkers(member)
            | Self::CutNameServer(member)
            | Self::SkewClock(member, _) => std::slice::from_ref(member),
            Self::Cut(ends) | Self::CutOneWay(ends) | Self::SlowLink(ends, _) | Self::BreakLink(ends) => ends,
        }
    }

    /// `key` is one of [`Self::KEYS`] or [`Self::SIMULATED_KEYS`].
    pub(crate) fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let member = |name: &str| choose(name, deployment.members());
        let ends = |fields: &mut Fields<'_, '_>| {
            let ends = <[String; 2]>::try_from(fields.list(key, member)?).ok().filter(|[from, to]| from != to);
            ends.ok_or_else(|| fields.problem(key, "needs two different members, such as [a, b]")).ok()
        };
        Some(match key {
            "kill" => Self::Kill(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "freeze" => Self::Freeze(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "stop" => Self::Stop(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "isolate" => match fields.parsed(key, |text| Target::parse(text, deployment))? {
                Target { member, process: None } => Self::Isolate(member),
                Target { member, process: Some(index) } => Self::IsolateProcess(member, index),
            },
            "breakLink" => Self::BreakLink(ends(fields)?),
            "flakyDatabase" => Self::FlakyDatabase(deployment.cluster(fields, key)?),
            "driftClock" => {
                Self::DriftClock(fields.require("by", "5ms").parsed(key, member)?, fields.parsed("by", drift)?)
            }
            "secondCopy" => Self::SecondCopy(deployment.cluster(fields, key)?),
            "cut" if fields.flag("oneWay") => Self::CutOneWay(ends(fields)?),
            "cut" => Self::Cut(ends(fields)?),
            "slowLink" => Self::SlowLink(ends(fields.require("by", "200ms"))?, fields.parsed("by", delay)?),
            "slowDatabase" => {
                Self::SlowDatabase(deployment.cluster(fields.require("by", "200ms"), key)?, fields.parsed("by", delay)?)
            }
            "fullDatabase" => Self::FullDatabase(deployment.cluster(fields, key)?),
            "missingVolume" => Self::MissingVolume(fields.parsed(key, member)?),
            "failWorkers" => Self::FailWorkers(deployment.cluster(fields, key)?),
            "cutNameServer" => Self::CutNameServer(fields.parsed(key, member)?),
            _ => Self::SkewClock(fields.require("by", "-30s").parsed(key, member)?, fields.parsed("by", skew)?),
        })
    }
}

/// What is on its way stays late after the repair, so a long delay would outlast its fault.
fn delay(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|it| *it <= Duration::from_secs(60))
        .ok_or_else(|| "a delay is at most 1m; use cut or freeze for more".into())
}

fn skew(text: &str) -> Result<i64, String> {
    let (sign, amount) = text.strip_prefix('-').map_or((1, text), |amount| (-1, amount));
    Ok(sign * duration(amount)?.as_nanos() as i64)
}

/// The leases allow for no more.
fn drift(text: &str) -> Result<i64, String> {
    Some(skew(text)?)
        .filter(|nanos| nanos.abs() <= 10_000_000)
        .ok_or_else(|| "a drift is at most 10ms in a second".into())
}

fn signed(nanos: i64) -> String {
    format!("{}{}", if nanos < 0 { "-" } else { "" }, time(Duration::from_nanos(nanos.unsigned_abs())))
}

impl Target {
    /// All processes of a member.
    #[must_use]
    pub fn whole(member: &str) -> Self {
        Self { member: member.into(), process: None }
    }

    pub(crate) fn parse(text: &str, deployment: &Deployment) -> Result<Self, String> {
        let (member, number) = text.split_once('/').map_or((text, None), |(member, number)| (member, Some(number)));
        let (member, count) = (choose(member, deployment.members())?, deployment.processes(member));
        let index = |number: &str| {
            (0..count)
                .find(|index| number.parse() == Ok(index + 1))
                .ok_or_else(|| format!("the processes of {member} are numbered 1 to {count}"))
        };
        Ok(Self { process: number.map(index).transpose()?, member })
    }

    /// Whether it includes the process with this index.
    #[must_use]
    pub fn includes(&self, member: &str, process: usize) -> bool {
        self.member == member && self.process.is_none_or(|it| it == process)
    }
}

impl Faults {
    /// Whether a process is down.
    #[must_use]
    pub fn is_killed(&self, member: &str, process: usize) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::Kill(target) if target.includes(member, process)))
    }

    /// Whether a process is shutting down, or has shut down.
    #[must_use]
    pub fn is_stopped(&self, member: &str, process: usize) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::Stop(target) if target.includes(member, process)))
    }

    /// How many nanoseconds a member's clocks gain in a second.
    #[must_use]
    pub fn drift(&self, member: &str) -> i64 {
        let drift = |it: &Fault| match it {
            Fault::DriftClock(name, by) if name == member => *by,
            _ => 0,
        };
        self.0.iter().map(drift).sum()
    }

    /// Whether a process is suspended.
    #[must_use]
    pub fn is_frozen(&self, member: &str, process: usize) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::Freeze(target) if target.includes(member, process)))
    }

    /// Whether nothing passes from one member to another.
    #[must_use]
    pub fn is_cut(&self, from: &str, to: &str) -> bool {
        self.0.iter().any(|it| match it {
            Fault::Isolate(member) => member == from || member == to,
            Fault::Cut(ends) => *ends == [from, to] || *ends == [to, from],
            Fault::CutOneWay(ends) => *ends == [from, to],
            _ => false,
        })
    }

    /// How much longer a message takes from one member to another.
    #[must_use]
    pub fn link_delay(&self, from: &str, to: &str) -> Duration {
        let delay = |it: &Fault| match it {
            Fault::SlowLink(ends, by) if *ends == [from, to] || *ends == [to, from] => *by / 2,
            _ => Duration::ZERO,
        };
        self.0.iter().map(delay).sum()
    }

    /// How much longer a write takes.
    #[must_use]
    pub fn write_delay(&self, member: &str) -> Duration {
        let delay = |it: &Fault| match it {
            Fault::SlowDatabase(name, by) if name == member => *by,
            _ => Duration::ZERO,
        };
        self.0.iter().map(delay).sum()
    }

    /// Whether a database refuses writes.
    #[must_use]
    pub fn is_full(&self, member: &str) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::FullDatabase(name) if name == member))
    }

    /// Whether the activities fail that are reported through a cluster.
    #[must_use]
    pub fn fails_workers(&self, cluster: &str) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::FailWorkers(name) if name == cluster))
    }

    /// Whether a process knows no addresses of other members. `lacked_them`: the answer for the faults before these.
    #[must_use]
    pub fn lacks_addresses(&self, member: &str, process: usize, lacked_them: bool) -> bool {
        let is_cut = self.0.iter().any(|it| matches!(it, Fault::CutNameServer(name) if name == member));
        is_cut && (lacked_them || self.is_killed(member, process))
    }

    /// The members that run without their own database.
    #[must_use]
    pub fn without_volume(&self) -> BTreeSet<String> {
        let member = |it: &Fault| if let Fault::MissingVolume(name) = it { Some(name.clone()) } else { None };
        self.0.iter().filter_map(member).collect()
    }

    /// How far a clock is ahead, in nanoseconds.
    #[must_use]
    pub fn skew(&self, member: &str) -> i64 {
        let skew = |it: &Fault| match it {
            Fault::SkewClock(name, by) if name == member => *by,
            _ => 0,
        };
        self.0.iter().map(skew).sum()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(target) => write!(f, "kill: {target}"),
            Self::Freeze(target) => write!(f, "freeze: {target}"),
            Self::Isolate(member) => write!(f, "isolate: {}", text(member)),
            Self::Cut(ends) | Self::CutOneWay(ends) => {
                write!(f, "cut: {}{}", list(ends), flag("oneWay", matches!(self, Self::CutOneWay(_))))
            }
            Self::SlowLink(ends, by) => write!(f, "slowLink: {}, by: {}", list(ends), time(*by)),
            Self::SlowDatabase(cluster, by) => write!(f, "slowDatabase: {}, by: {}", text(cluster), time(*by)),
            Self::FullDatabase(cluster) => write!(f, "fullDatabase: {}", text(cluster)),
            Self::MissingVolume(member) => write!(f, "missingVolume: {}", text(member)),
            Self::FailWorkers(cluster) => write!(f, "failWorkers: {}", text(cluster)),
            Self::CutNameServer(member) => write!(f, "cutNameServer: {}", text(member)),
            Self::SkewClock(member, by) => write!(f, "skewClock: {}, by: {}", text(member), signed(*by)),
            Self::Stop(target) => write!(f, "stop: {target}"),
            Self::IsolateProcess(member, index) => {
                write!(f, "isolate: {}", Target { member: member.clone(), process: Some(*index) })
            }
            Self::BreakLink(ends) => write!(f, "breakLink: {}", list(ends)),
            Self::FlakyDatabase(cluster) => write!(f, "flakyDatabase: {}", text(cluster)),
            Self::DriftClock(member, by) => write!(f, "driftClock: {}, by: {}", text(member), signed(*by)),
            Self::SecondCopy(cluster) => write!(f, "secondCopy: {}", text(cluster)),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let process = self.process.map(|index| format!("/{}", index + 1)).unwrap_or_default();
        f.write_str(&text(&format!("{}{process}", self.member)))
    }
}
