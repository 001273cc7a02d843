//! Whose workers get the tasks of a namespace. The settings are entries of its data, so they are replicated with it.
//!
//! Each excluded cluster has an entry of its own. So two operators who exclude different clusters do not override each other.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};

/// The settings in a namespace's data.
#[derive(Clone, Copy, Debug)]
pub struct WorkerSelection<'a>(pub &'a BTreeMap<String, String>);

/// A worker, as the cluster that has a task for it sees it.
#[derive(Clone, Copy, Debug)]
pub struct Worker<'a> {
    /// The cluster to which it is connected.
    pub cluster: &'a str,
    /// Whether that cluster is the one that has the task.
    pub is_local: bool,
    /// The identity that it gives.
    pub identity: &'a str,
}

/// How the workers of an excluded cluster are recognised.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Exclusion {
    /// They are connected to it.
    Connected,
    /// Their identities match one of these patterns, wherever they are connected.
    Identities(Vec<String>),
}

impl<'a> WorkerSelection<'a> {
    /// The entry that, if it is [`Self::ACTIVE`], keeps a cluster's tasks for the workers that are connected to it.
    pub const KEY: &'static str = "meridian.workers";
    /// See [`Self::KEY`].
    pub const ACTIVE: &'static str = "active";
    const EXCLUSION_PREFIX: &'static str = "meridian.excluded-workers.";

    /// The entry that excludes a cluster's workers. With `None`, the entry that lets them get tasks again.
    #[must_use]
    pub fn entry(cluster: &str, exclusion: Option<&Exclusion>) -> (String, String) {
        let value = match exclusion {
            None => String::new(),
            Some(Exclusion::Connected) => "connected".into(),
            Some(Exclusion::Identities(patterns)) => format!("identity={}", patterns.join(",")),
        };
        (format!("{}{cluster}", Self::EXCLUSION_PREFIX), value)
    }

    /// Whether only the workers of the active cluster get tasks.
    #[must_use]
    pub fn is_active_only(self) -> bool {
        self.0.get(Self::KEY).is_some_and(|value| value == Self::ACTIVE)
    }

    /// The clusters whose workers get no tasks.
    pub fn exclusions(self) -> impl Iterator<Item = (&'a str, Exclusion)> {
        use core::ops::Bound::{Included, Unbounded};
        let entries = self.0.range::<str, _>((Included(Self::EXCLUSION_PREFIX), Unbounded));
        let entries = entries.map_while(|(key, value)| Some((key.strip_prefix(Self::EXCLUSION_PREFIX)?, value)));
        entries.filter(|(_, value)| !value.is_empty()).map(|(cluster, value)| {
            let patterns = value.strip_prefix("identity=").map(|all| all.split(',').map(ToString::to_string).collect());
            (cluster, patterns.map_or(Exclusion::Connected, Exclusion::Identities))
        })
    }

    /// Whether the workers of this cluster are excluded.
    #[must_use]
    pub fn excludes(self, cluster: &str) -> bool {
        self.exclusions().any(|(excluded, _)| excluded == cluster)
    }

    /// Whether a worker may get a task.
    #[must_use]
    pub fn admits(self, worker: Worker<'_>) -> bool {
        let is_excluded = self.exclusions().any(|(cluster, exclusion)| match exclusion {
            Exclusion::Connected => cluster == worker.cluster,
            Exclusion::Identities(patterns) => patterns.iter().any(|pattern| matches_pattern(pattern, worker.identity)),
        });
        !is_excluded && (worker.is_local || !self.is_active_only())
    }
}

impl Exclusion {
    /// The exclusion by these patterns or, without any, by connection.
    ///
    /// # Errors
    ///
    /// What is wrong with a pattern.
    pub fn new(patterns: &[String]) -> Result<Self, &'static str> {
        match patterns {
            [] => Ok(Self::Connected),
            _ if patterns.iter().any(|it| it.is_empty() || it.contains(',')) => {
                Err("a pattern is not empty, and has no comma")
            }
            _ => Ok(Self::Identities(patterns.to_vec())),
        }
    }
}

/// Whether a name matches a pattern, in which `*` stands for any text.
#[must_use]
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(start).and_then(|name| name.strip_suffix(end));
    between.and_then(|name| middle.split('*').try_fold(name, |name, part| Some(name.split_once(part)?.1))).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name) in
            [("shop", "shop"), ("*", ""), ("s*", "shop"), ("*p", "shop"), ("s*o*", "shop"), ("**h**p", "shop")]
        {
            assert!(matches_pattern(pattern, name), "{pattern}");
        }
        for (pattern, name) in [("sho", "shop"), ("sh*hop", "shop"), ("*o*h*", "shop"), ("", "shop"), ("s?op", "shop")]
        {
            assert!(!matches_pattern(pattern, name), "{pattern}");
        }
    }

    #[test]
    fn workers_are_selected_by_cluster_or_by_identity() {
        let admitted = |entries: &[(String, String)]| {
            let data = BTreeMap::from_iter(entries.iter().cloned().chain([("meridian.group".into(), "pay".into())]));
            let workers = [("a", "1@eu"), ("b", "2@eu"), ("a", "3@us"), ("b", "4@us")];
            let is_admitted = |(cluster, identity): &(&str, &str)| {
                WorkerSelection(&data).admits(Worker { cluster, is_local: *cluster == "b", identity })
            };
            String::from_iter(workers.into_iter().filter(is_admitted).map(|(_, identity)| &identity[..1]))
        };
        let by_identity = Exclusion::new(&["*@eu".into(), "9*".into()]).unwrap();
        assert_eq!(admitted(&[WorkerSelection::entry("a", None)]), "1234");
        assert_eq!(admitted(&[WorkerSelection::entry("b", Some(&Exclusion::Connected))]), "13");
        assert_eq!(admitted(&[WorkerSelection::entry("a", Some(&by_identity))]), "34");
        assert_eq!(admitted(&[(WorkerSelection::KEY.into(), WorkerSelection::ACTIVE.into())]), "24");
        assert!(Exclusion::new(&["a,b".into()]).is_err());
    }
}
