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

    /// The members that it names.
    #[must_use]
    pub fn members(&self) -> &[String] {
        match self {
            Self::Kill(Target { member, .. })
            | Self::Freeze(Target { member, .. })
            | Self::Isolate(member)
            | Self::SlowDatabase(member, _)
            | Self::FullDatabase(member)
            | Self::MissingVolume(member)
            | Self::FailWorkers(member)
            | Self::CutNameServer(member)
            | Self::SkewClock(member, _) => std::slice::from_ref(member),
            Self::Cut(ends) | Self::CutOneWay(ends) | Self::SlowLink(ends, _) => ends,
        }
    }

    /// `key` is one of [`Self::KEYS`].
    pub(crate) fn read(key: &'static str, fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Self> {
        let member = |name: &str| choose(name, deployment.members());
        let ends = |fields: &mut Fields<'_, '_>| {
            let ends = <[String; 2]>::try_from(fields.list(key, member)?).ok().filter(|[from, to]| from != to);
            ends.ok_or_else(|| fields.problem(key, "needs two different members, such as [a, b]")).ok()
        };
        Some(match key {
            "kill" => Self::Kill(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "freeze" => Self::Freeze(fields.parsed(key, |text| Target::parse(text, deployment))?),
            "isolate" => Self::Isolate(fields.parsed(key, member)?),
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

impl Target {
    /// All processes of a member.
    #[must_use]
    pub fn whole(member: &str) -> Self {
        Self { member: member.into(), process: None }
    }

    fn parse(text: &str, deployment: &Deployment) -> Result<Self, String> {
        let (member, number) = text.split_once('/').map_or((text, None), |(member, number)| (member, Some(number)));
        let (member, count) = (choose(member, deployment.members())?, deployment.processes(member));
        let index = |number: &str| {
            (0..count)
                .find(|index| number.parse() == Ok(index + 1))
                .ok_or_else(|| format!("the processes of {member} are numbered 1 to {count}"))
        };
        Ok(Self { process: number.map(index).transpose()?, member })
    }

    fn includes(&self, member: &str, process: usize) -> bool {
        self.member == member && self.process.is_none_or(|it| it == process)
    }
}

impl Faults {
    /// Whether a process is down.
    #[must_use]
    pub fn is_killed(&self, member: &str, process: usize) -> bool {
        self.0.iter().any(|it| matches!(it, Fault::Kill(target) if target.includes(member, process)))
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
            Self::SkewClock(member, by) => {
                let sign = if *by < 0 { "-" } else { "" };
                write!(f, "skewClock: {}, by: {sign}{}", text(member), time(Duration::from_nanos(by.unsigned_abs())))
            }
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let process = self.process.map(|index| format!("/{}", index + 1)).unwrap_or_default();
        f.write_str(&text(&format!("{}{process}", self.member)))
    }
}
