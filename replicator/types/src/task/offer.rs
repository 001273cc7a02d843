//! The part of a transfer task that matching needs, so that a task can be offered without loading its run.

use alloc::{string::String, vec::Vec};

use prost::Message;
use proto::{
    meridian::persistence::v1::{self as wire, task_offer},
    temporal::api::enums::v1::TaskQueueType,
};

use crate::{
    fingerprint::fingerprint_of_any,
    ids::{EventId, NamespaceId},
    routing::{Affinity, DispatchDirective, Version, priority_level},
    time::Timestamp,
};

/// An attempt of a workflow task or an activity that waits for a worker.
#[derive(Clone, Debug, PartialEq)]
pub struct Offer {
    /// Scheduled event of the task.
    pub scheduled: EventId,
    /// Attempt.
    pub attempt: i32,
    /// The queue in which the task waits.
    pub queue: DispatchQueue,
    /// When the attempt became ready.
    pub scheduled_time: Timestamp,
    /// Which workers may get the task, and its priority.
    pub directive: DispatchDirective,
}

/// The task queue a task waits in.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DispatchQueue {
    /// Workflow tasks; any worker of the queue.
    Workflow(String),
    /// Workflow tasks; the one worker that has the run cached. The second name is the queue to fall back to.
    Sticky(String, String),
    /// Activity tasks.
    Activity(String),
}

impl DispatchQueue {
    /// The type and name of the queue, or of the one that a sticky queue falls back to.
    #[must_use]
    pub fn normal(&self) -> (TaskQueueType, &str) {
        match self {
            Self::Workflow(name) | Self::Sticky(_, name) => (TaskQueueType::Workflow, name),
            Self::Activity(name) => (TaskQueueType::Activity, name),
        }
    }
}

impl Offer {
    /// Tells whether an offer has changed. Never zero.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        fingerprint_of_any(self.to_wire().encode_to_vec()).max(1)
    }

    /// Whether the same workers take both tasks, with the same priority, unless a ramp splits them.
    #[must_use]
    pub fn has_same_destination(&self, other: &Self) -> bool {
        (&self.queue, &self.directive.affinity, self.level())
            == (&other.queue, &other.directive.affinity, other.level())
    }

    /// A hash that is equal for offers of a namespace that have the same destination.
    #[must_use]
    pub fn destination_hash(&self, namespace: NamespaceId) -> u32 {
        let destination = wire::TaskOffer {
            scheduled: 0,
            attempt: self.level(),
            scheduled_time: 0,
            priority: None,
            ..self.to_wire()
        };
        let mut bytes = Vec::from(*namespace.as_bytes());
        bytes.extend(destination.encode_to_vec());
        fingerprint_of_any(bytes)
    }

    /// The fairness key; empty if the task has none.
    #[must_use]
    pub fn fairness_key(&self) -> &str {
        self.directive.priority.as_ref().map_or("", |priority| &priority.fairness_key)
    }

    fn level(&self) -> i32 {
        priority_level(self.directive.priority.as_ref())
    }

    pub(super) fn to_wire(&self) -> wire::TaskOffer {
        wire::TaskOffer {
            scheduled: self.scheduled.0,
            attempt: self.attempt,
            is_activity: matches!(self.queue, DispatchQueue::Activity(_)),
            queue: self.queue.normal().1.into(),
            sticky_queue: if let DispatchQueue::Sticky(name, _) = &self.queue { Some(name.clone()) } else { None },
            scheduled_time: self.scheduled_time.0,
            ..self.directive.to_wire()
        }
    }

    pub(super) fn from_wire(offer: wire::TaskOffer) -> Self {
        let version = |version: wire::TaskVersion| Version::new(&version.deployment, &version.build);
        let affinity = match offer.affinity {
            None => Affinity::Target,
            Some(task_offer::Affinity::Ramp(_)) => Affinity::Ramp,
            Some(task_offer::Affinity::Pinned(pinned)) => Affinity::Pinned(version(pinned)),
            Some(task_offer::Affinity::Build(build)) => Affinity::Build(Some(version(build))),
            Some(task_offer::Affinity::Unversioned(_)) => Affinity::Build(None),
        };
        Self {
            scheduled: EventId(offer.scheduled),
            attempt: offer.attempt,
            queue: match (offer.is_activity, offer.sticky_queue) {
                (true, _) => DispatchQueue::Activity(offer.queue),
                (false, Some(sticky)) => DispatchQueue::Sticky(sticky, offer.queue),
                (false, None) => DispatchQueue::Workflow(offer.queue),
            },
            scheduled_time: Timestamp(offer.scheduled_time),
            directive: DispatchDirective { priority: offer.priority, affinity },
        }
    }
}

impl DispatchDirective {
    /// Tells whether a directive has changed. Zero for the default.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        if *self == Self::default() { 0 } else { fingerprint_of_any(self.to_wire().encode_to_vec()).max(1) }
    }

    fn to_wire(&self) -> wire::TaskOffer {
        let version = |it: &Version| wire::TaskVersion { deployment: it.deployment().into(), build: it.build().into() };
        let affinity = match &self.affinity {
            Affinity::Target => None,
            Affinity::Ramp => Some(task_offer::Affinity::Ramp(wire::TaskNothing {})),
            Affinity::Pinned(pinned) => Some(task_offer::Affinity::Pinned(version(pinned))),
            Affinity::Build(Some(build)) => Some(task_offer::Affinity::Build(version(build))),
            Affinity::Build(None) => Some(task_offer::Affinity::Unversioned(wire::TaskNothing {})),
        };
        wire::TaskOffer { priority: self.priority.clone(), affinity, ..wire::TaskOffer::default() }
    }
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::common::v1::Priority;

    use super::*;

    fn offers() -> Vec<Offer> {
        let version = Version::new("shop", "1:2");
        let queues = [
            DispatchQueue::Workflow("orders".into()),
            DispatchQueue::Sticky(String::new(), "orders".into()),
            DispatchQueue::Activity("orders".into()),
        ];
        let affinities = [
            Affinity::Target,
            Affinity::Ramp,
            Affinity::Pinned(version.clone()),
            Affinity::Build(Some(version)),
            Affinity::Build(None),
        ];
        let mut offers = Vec::new();
        for (queue, affinity) in queues.iter().flat_map(|queue| affinities.iter().map(move |it| (queue, it))) {
            for priority in [None, Some(Priority { priority_key: 1, ..Priority::default() })] {
                let (queue, directive) = (queue.clone(), DispatchDirective { priority, affinity: affinity.clone() });
                offers.push(Offer {
                    scheduled: EventId(2),
                    attempt: 1,
                    queue,
                    scheduled_time: Timestamp(7),
                    directive,
                });
            }
        }
        offers
    }

    #[test]
    fn an_offer_is_read_as_written() {
        offers().into_iter().for_each(|offer| assert_eq!(Offer::from_wire(offer.to_wire()), offer));
    }

    #[test]
    fn a_destination_is_a_queue_a_priority_level_and_an_affinity() {
        let namespace = NamespaceId::from_bytes([1; 16]);
        for (a, b) in offers().iter().flat_map(|a| offers().into_iter().map(move |b| (a, b))) {
            let is_same = *a == b;
            let mut b = Offer { scheduled: EventId(9), attempt: 4, scheduled_time: Timestamp(8), ..b };
            b.directive.priority.get_or_insert_default().fairness_key = "tenant".into();
            assert_eq!(a.has_same_destination(&b), is_same);
            assert_eq!(a.destination_hash(namespace) == b.destination_hash(namespace), is_same);
            assert_ne!(a.fingerprint(), b.fingerprint());
        }
    }
}
