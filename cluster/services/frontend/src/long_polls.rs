//! Limits the number of concurrent long polls. The polls of workers are counted by the crate `matching`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use config::Setting;
use replicator::{ids::NamespaceId, namespace::Namespace};

use crate::{errors::Error, rates::Limits};

/// Counts the waiting calls, by namespace and method. Clones share the counts.
#[derive(Clone)]
pub(crate) struct LongPolls {
    limits: Limits,
    /// Contains no zero counts.
    waiting: Arc<Mutex<BTreeMap<(NamespaceId, &'static str), usize>>>,
}

impl LongPolls {
    /// Creates empty counts.
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, waiting: Arc::default() }
    }

    /// Counts a call as waiting until the returned guard is dropped. Fails if the limit is reached.
    pub(crate) fn enter(&self, namespace: &Namespace, method: &'static str) -> Result<LongPollGuard, Error> {
        let limit = (self.limits)(Setting::NamespaceCount, &namespace.name).map_or(MAX_WAITING, |limit| limit as usize);
        let namespace = namespace.id;
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let count = waiting.get(&(namespace, method)).copied().unwrap_or_default();
        if limit <= count {
            return Err(Error::TooManyWaiting("namespace concurrent poller limit exceeded".into()));
        }
        waiting.insert((namespace, method), count + 1);
        Ok(LongPollGuard { polls: self.clone(), key: (namespace, method) })
    }

    fn leave(&self, key: &(NamespaceId, &'static str)) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let count = waiting.get_mut(key).expect("the call was counted when it entered");
        *count -= 1;
        if *count == 0 {
            waiting.remove(key);
        }
    }
}

/// Counts a call as waiting until it is dropped.
pub(crate) struct LongPollGuard {
    polls: LongPolls,
    key: (NamespaceId, &'static str),
}

impl Drop for LongPollGuard {
    fn drop(&mut self) {
        self.polls.leave(&self.key);
    }
}

/// Default limit for each namespace and method.
const MAX_WAITING: usize = 1200;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::namespace;

    #[test]
    fn the_limit_applies_per_namespace_and_method() {
        let polls = LongPolls::new(Arc::new(|_, _| None));
        let (a, b) = (&namespace("a"), &namespace("b"));
        let mut waiting: Vec<_> = (0..MAX_WAITING).map(|_| polls.enter(a, "QueryWorkflow").unwrap()).collect();
        assert!(matches!(polls.enter(a, "QueryWorkflow"), Err(Error::TooManyWaiting(_))));
        polls.enter(b, "QueryWorkflow").unwrap();
        polls.enter(a, "GetWorkflowExecutionHistory").unwrap();
        waiting.pop();
        polls.enter(a, "QueryWorkflow").unwrap();
        waiting.clear();
        assert!(polls.waiting.lock().unwrap().is_empty());
    }

    #[test]
    fn the_limit_is_configurable_per_namespace() {
        let polls =
            LongPolls::new(Arc::new(|limit, name| (limit == Setting::NamespaceCount && name == "a").then_some(1)));
        let (a, b) = (&namespace("a"), &namespace("b"));
        let _waiting = polls.enter(a, "QueryWorkflow").unwrap();
        assert!(polls.enter(a, "QueryWorkflow").is_err());
        let _others = [polls.enter(b, "QueryWorkflow").unwrap(), polls.enter(b, "QueryWorkflow").unwrap()];
    }
}
