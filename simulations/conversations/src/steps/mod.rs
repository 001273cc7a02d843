//! The steps of conversations, with one module for each kind of actor.

mod clients;
mod commands;
mod handlers;
mod handovers;
mod looks;
mod namespaces;
mod surroundings;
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
    rules::Moment,
    sights::Detail,
    stage::{Caller, Cluster, FIRST, Stage},
};

/// The clients, workers, handlers and operators that call the clusters, and their state.
pub(crate) struct Speakers {
    pub(crate) stage: Stage,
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
    pub(crate) ends_apart: bool,
}

/// Executes a step, given its verb and arguments. Returns whether it knows the verb.
type Speaker = fn(&mut Speakers, &str, &str) -> Result<bool>;

impl Speakers {
    pub(crate) fn new() -> Self {
        Self {
            stage: Stage::new(2),
            at: 0,
            workflow: WorkflowKey { namespace: FIRST, workflow: "w".into() },
            run: None,
            tasks: BTreeMap::new(),
            attempt: None,
            earlier_attempt: None,
            operation: Reference::default(),
            last: None,
            requests: 0,
            backup: None,
            handover: None,
            ends_apart: false,
        }
    }

    /// Executes the steps of a line. Returns their output.
    pub(crate) fn line(&mut self, line: &str) -> Result<Vec<String>> {
        self.stage.sights.since = self.stage.now;
        if !line.starts_with('#') {
            let line = self.stage.sights.names.expand(line);
            line.split(" & ").try_for_each(|step| self.step(step))?;
        }
        let seen = self.stage.sights.take();
        self.stage.sights.detail = Detail::Brief;
        Ok(seen)
    }

    pub(crate) fn step(&mut self, step: &str) -> Result<()> {
        const SPEAKERS: [Speaker; 7] = [
            Speakers::direct,
            Speakers::client,
            Speakers::worker,
            Speakers::handler,
            Speakers::look,
            Speakers::operator,
            Speakers::surroundings,
        ];
        let (verb, rest) = first_word(step);
        self.stage.witness(self.at, &Moment::Step(verb, rest));
        for speaker in SPEAKERS {
            if speaker(self, verb, rest)? {
                self.settle();
                for (_, caller) in self.stage.callers.values_mut().filter(|(_, caller)| matches!(caller, Caller::Step))
                {
                    *caller = Caller::Earlier(verb.into());
                }
                return Ok(());
            }
        }
        bail!("there is no step {verb:?}")
    }

    /// Steps that modify or repeat other steps.
    fn direct(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, step) = first_word(rest);
        match verb {
            "given" => self.with_detail(Detail::Hidden, rest)?,
            "!" => self.with_detail(Detail::Most, rest)?,
            "!!" => self.with_detail(Detail::All, rest)?,
            "show" => self.stage.sights.chosen = rest.split(' ').map(String::from).collect(),
            "use" => self.aim(word)?,
            "on" | "at" => {
                let before = (self.at, self.workflow.clone(), self.run);
                if verb == "at" {
                    self.at = self.cluster(word)?
                } else {
                    self.aim(word)?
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
            "again" => self.stage.ask(self.at, self.last.clone().context("there is no earlier request")?, Caller::Step),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn with_detail(&mut self, detail: Detail, step: &str) -> Result<()> {
        self.stage.sights.detail = detail;
        self.step(step)
    }

    /// Selects a namespace, a run of this workflow, or another workflow.
    fn aim(&mut self, word: &str) -> Result<()> {
        let is_known = |id: &NamespaceId| self.stage.clusters.iter().any(|cluster| cluster.records.contains_key(id));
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
            .filter(|at| *at < self.stage.clusters.len())
            .with_context(|| format!("there is no cluster {word:?}"))
    }

    fn here(&mut self) -> &mut Cluster {
        &mut self.stage.clusters[self.at]
    }

    fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("r{}", self.requests)
    }

    fn ask(&mut self, run: Option<RunId>, call: Call) {
        let request = Request { workflow: self.workflow.clone(), run, call };
        self.last = Some(request.clone());
        self.stage.ask(self.at, request, Caller::Step);
        self.settle();
    }

    fn settle(&mut self) {
        self.stage.settle();
        std::mem::take(&mut self.stage.replies).into_iter().flatten().for_each(|response| self.keep_tasks(response));
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.trim().split_once(' ').unwrap_or((text.trim(), ""))
}
