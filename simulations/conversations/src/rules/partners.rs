//! A synchronous replica has every signal that is acknowledged to a caller. A shard reports correctly whether that also
//! holds for earlier signals.

use std::{collections::BTreeSet, time::Duration};

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::{
    ids::{EventId, NamespaceId, WorkflowKey},
    io::{Call, Output},
    shard::Confirmation,
    time::Timestamp,
    version::ClusterName,
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    trace::number,
};

use super::{Moment, Rule, Scene, Trouble, peers::is_level};

#[derive(Default)]
pub(super) struct Partners {
    /// The signals that were acknowledged to callers, each with its request id.
    thanked: BTreeSet<(WorkflowKey, String)>,
    /// When a shard's confirmation status was last polled.
    looked: Option<(usize, Timestamp)>,
}

impl Rule for Partners {
    fn promise(&self) -> &'static str {
        "a synchronous replica has every acknowledged signal"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Said(Output::Reply(id, reply)) if reply.is_ok() => {
                let Some(request) = scene.past.asked.get(id).map(|asked| &asked.request) else { return Ok(()) };
                let Call::Signal(signal) = &request.call else { return Ok(()) };
                let signal = (request.workflow.clone(), signal.request_id.clone());
                let has = partner(scene, request.workflow.namespace).is_none_or(|to| has_signal(scene, to, &signal));
                self.thanked.insert(signal);
                require(has, "the synchronous replica has a signal before it is acknowledged")
            }
            Moment::Confirms(namespace, told) => {
                let looked = self.looked.replace((scene.at, scene.stage.now)).filter(|(at, _)| *at == scene.at);
                self.check(scene, namespace, told, looked.map(|(_, time)| time))
            }
            Moment::Restarted | Moment::Changed | Moment::Step("doubt", _) => {
                self.looked = None;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Partners {
    fn check(
        &self,
        scene: Scene<'_>,
        namespace: NamespaceId,
        told: &Confirmation,
        looked: Option<Timestamp>,
    ) -> Verdict {
        let (to, now) = (partner(scene, namespace), scene.stage.now);
        same("its synchronous replica", told.partner.as_ref(), to)?;
        // For a run that is not in memory, a shard knows only that its workflow task is started.
        let is_buffering = scene.here().states().any(super::is_worked_on);
        if !scene.past.touched(&["writes", "workflows"]) && !is_buffering {
            let waiting = scene.past.asked.values().filter(|it| it.at == scene.at);
            let (patient, others): (Vec<_>, Vec<_>) = waiting.partition(|it| it.request.call.may_wait());
            let longest = others.iter().map(|it| now.since(it.time)).max().unwrap_or(Duration::ZERO);
            require(
                !patient.is_empty() || to.is_none() || told.waits == longest,
                "it reports how long responses have waited",
            )?;
        }
        let Some(to) = to else {
            return require(!told.is_complete, "nothing is confirmed without a synchronous replica");
        };
        let mut thanked = self.thanked.iter().filter(|(workflow, _)| workflow.namespace == namespace);
        require(
            !told.is_complete || thanked.all(|signal| has_signal(scene, to, signal)),
            "a complete synchronous replica has every earlier signal",
        )?;
        let has_had_time = looked.is_some_and(|time| time + Duration::from_millis(100) <= now) && is_level(scene, 100);
        let is_member = scene.here().records.get(&namespace).is_some_and(|record| record.is_on(to));
        let is_peer = number(to.as_str()).is_some_and(|to| scene.stage.are_linked(scene.at, to));
        require(
            !(has_had_time && is_member && is_peer) || is_buffering || told.is_complete && told.near.contains(to),
            "a synchronous replica that has everything is reported as complete and nearly caught up",
        )
    }
}

fn partner(scene: Scene<'_>, namespace: NamespaceId) -> Option<&ClusterName> {
    scene.here().records.get(&namespace)?.partner.as_ref().filter(|_| scene.is_active(namespace))
}

/// Whether another cluster has a signal, provided that this one still has it.
fn has_signal(scene: Scene<'_>, to: &ClusterName, (workflow, request): &(WorkflowKey, String)) -> bool {
    let has = |scene: Scene<'_>| {
        let runs = scene.here().states().filter(|run| run.run.workflow == *workflow);
        let mut events = runs.flat_map(|run| scene.events(run, EventId::FIRST).chain(&run.local.buffered));
        events.any(|event| {
            matches!(&event.attributes, Some(E::WorkflowExecutionSignaledEventAttributes(it)) if it.request_id == *request)
        })
    };
    let other = number(to.as_str()).filter(|at| *at < scene.stage.clusters.len()).map(|at| Scene { at, ..scene });
    let may_be_gone = request.is_empty() || scene.past.had(&[Trouble::Restore]) || !scene.past.deleted.is_empty();
    may_be_gone || !has(scene) || other.is_some_and(has)
}
