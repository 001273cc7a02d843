//! The steps of conversations, with one module for each kind of actor.

mod clients;
mod commands;
mod environment;
mod handlers;
mod handovers;
mod inspection;
mod namespaces;
mod workers;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use proto::meridian::nexus::v1::Reference;
use replicator::{
    ids::{NamespaceId, RunId, WorkflowKey},
    io::{ActivityClaim, Call, Request, StartedWorkflowTask},
    namespace::{Handover, Namespace},
};
use simulations::{store::Store, trace::number};

use crate::{
    printer::Detail,
    rules::ClusterEvent,
    testbed::{Caller, Cluster, FIRST_NAMESPACE, Testbed},
};

/// The clients, workers, handlers and operators that call the clusters, and their state.
pub(crate) struct Actors {
    pub(crate) testbed: Testbed,
    /// The cluster to which steps are sent.
    pub(crate) at: usize,
    /// The workflow that steps apply to, and its run, unless that is the current one.
    workflow: WorkflowKey,
    run: Option<RunId>,
    /// The last task that a worker received, for each workflow.
    tasks: BTreeMap<WorkflowKey, StartedWorkflowTask>,
    /// The last activity attempt that a worker received.
    attempt: Option<ActivityClaim>,
    /// The attempt before that.
    earlier_attempt: Option<ActivityClaim>,
    /// The last operation that a handler was asked to start.
    operation: Reference,
    last: Option<Request>,
    requests: usize,
    backup: Option<(Store, BTreeMap<NamespaceId, Namespace>)>,
    handover: Option<Handover>,
    /// Whether the clusters may differ at the end of the conversation.
    pub(crate) may_diverge: bool,
}

/// Executes a step, given its verb and arguments. Returns whether it knows the verb.
type StepHandler = fn(&mut Actors, &str, &str) -> Result<bool>;

impl Actors {
    pub(crate) fn new() -> Self {
        Self {
            testbed: Testbed::new(2),
            at: 0,
            workflow: WorkflowKey { namespace: FIRST_NAMESPACE, workflow: "w".into() },
            run: None,
            tasks: BTreeMap::new(),
            attempt: None,
            earlier_attempt: None,
            operation: Reference::default(),
            last: None,
            requests: 0,
            backup: None,
            handover: None,
            may_diverge: false,
        }
    }

    /// Executes the steps of a line. Returns their output.
    pub(crate) fn run_line(&mut self, line: &str) -> Result<Vec<String>> {
        self.testbed.printer.since = self.testbed.now;
        if !line.starts_with('#') {
            let line = self.testbed.printer.names.expand(line);
            line.split(" & ").try_for_each(|step| self.step(step))?;
        }
        let output = self.testbed.printer.take();
        self.testbed.printer.detail = Detail::Brief;
        Ok(output)
    }

    pub(crate) fn step(&mut self, step: &str) -> Result<()> {
        const HANDLERS: [StepHandler; 7] = [
            Actors::modifier,
            Actors::client,
            Actors::worker,
            Actors::handler,
            Actors::inspect,
            Actors::operator,
            Actors::environment,
        ];
        let (verb, rest) = first_word(step);
        self.testbed.notify_rules(self.at, &ClusterEvent::Step(verb, rest));
        for handler in HANDLERS {
            if handler(self, verb, rest)? {
                self.run_until_idle();
                for (_, caller) in
                    self.testbed.callers.values_mut().filter(|(_, caller)| matches!(caller, Caller::Step))
                {
                    *caller = Caller::Earlier(verb.into());
                }
                return Ok(());
            }
        }
        bail!("there is no step {verb:?}")
    }

    /// Steps that modify or repeat other steps.
    fn modifier(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, step) = first_word(rest);
        match verb {
            "given" => self.with_detail(Detail::Hidden, rest)?,
            "!" => self.with_detail(Detail::Most, rest)?,
            "!!" => self.with_detail(Detail::All, rest)?,
            "show" => self.testbed.printer.selected = rest.split(' ').map(String::from).collect(),
            "use" => self.select(word)?,
            "on" | "at" => {
                let before = (self.at, self.workflow.clone(), self.run);
                if verb == "at" {
                    self.at = self.cluster(word)?
                } else {
                    self.select(word)?
                }
                let outcome = self.step(step);
                (self.at, self.workflow, self.run) = before;
                outcome?;
            }
            "repeat" => {
                for round in 1..=word.parse::<usize>()? {
                    step.replace("$i", &round.to_string()).split(" + ").try_for_each(|step| self.step(step))?;
                }
            }
            "again" => self.testbed.send_request(
                self.at,
                self.last.clone().context("there is no earlier request")?,
                Caller::Step,
            ),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn with_detail(&mut self, detail: Detail, step: &str) -> Result<()> {
        self.testbed.printer.detail = detail;
        self.step(step)
    }

    /// Selects a namespace, a run of this workflow, or another workflow.
    fn select(&mut self, word: &str) -> Result<()> {
        let is_known = |id: &NamespaceId| self.testbed.clusters.iter().any(|cluster| cluster.records.contains_key(id));
        match (NamespaceId::parse(word).ok().filter(is_known), RunId::parse(word).ok()) {
            (Some(namespace), _) => self.workflow.namespace = namespace,
            (None, Some(run)) => self.run = Some(run),
            _ if word.contains('#') => bail!("there is no {word}"),
            _ => (self.workflow.workflow, self.run) = (word.into(), None),
        }
        Ok(())
    }

    fn cluster(&self, word: &str) -> Result<usize> {
        number(word)
            .filter(|at| *at < self.testbed.clusters.len())
            .with_context(|| format!("there is no cluster {word:?}"))
    }

    fn here(&mut self) -> &mut Cluster {
        &mut self.testbed.clusters[self.at]
    }

    fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("r{}", self.requests)
    }

    fn send_request(&mut self, run: Option<RunId>, call: Call) {
        let request = Request { workflow: self.workflow.clone(), run, call };
        self.last = Some(request.clone());
        self.testbed.send_request(self.at, request, Caller::Step);
        self.run_until_idle();
    }

    fn run_until_idle(&mut self) {
        self.testbed.run_until_idle();
        std::mem::take(&mut self.testbed.replies).into_iter().flatten().for_each(|response| self.keep_tasks(response));
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.trim().split_once(' ').unwrap_or((text.trim(), ""))
}
