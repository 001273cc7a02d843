//! Steps by which operators and the quorum change a namespace's record.

use anyhow::{Context, Result, bail};
use prost::Message;
use proto::{meridian::persistence::v1 as rows, temporal::api::workflowservice::v1::RegisterNamespaceRequest};
use replicator::{
    ids::NamespaceId,
    namespace::{
        Change, Namespace, Refusal,
        collision::{self, Held},
        handover::change as handover,
        recovery,
        register::register,
        removal, replication, search_attributes, stored, update,
    },
    version::{ClusterName, FailoverVersion},
};
use simulations::trace::name;

use super::{Speakers, clients::with, first_word};
use crate::{
    notation::{change, changes, duration, message, reflect, show},
    rules::{Moment, Wanted, Wish},
    sights::{only_if, words},
};

/// The result of a change request: a change, no change, or a refusal.
type Decided = Result<Option<Change>, Refusal>;

impl Speakers {
    pub(super) fn operator(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, more) = first_word(rest);
        match (verb, word) {
            ("move", to) => {
                self.at = self.cluster(to)?;
                match self.decide("update", &format!("replication_config.active_cluster_name={to}"))? {
                    Ok(Some(change)) => self.stage.change(self.at, change),
                    refused => bail!("{refused:?}"),
                }
            }
            ("members", _) => self.step(&format!("namespace update replication_config.clusters=[{rest}]"))?,
            ("namespace", "describe") => self.stage.see(&show(&replication::describe(self.record()?))),
            ("namespace", "compare") => self.compare()?,
            ("namespace", "register") => self.register(first_word(more)).and_then(|decided| self.apply(decided))?,
            ("namespace", _) => self.apply(self.decide(word, more)?)?,
            ("handover", _) => self.hand_over(word, more)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn record(&self) -> Result<&Namespace> {
        self.stage.clusters[self.at].records.get(&self.workflow.namespace).context("the namespace does not exist")
    }

    fn register(&mut self, (name, fields): (&str, &str)) -> Result<Decided> {
        let usual = format!("namespace={name} workflow_execution_retention_period=24h");
        let request: RegisterNamespaceRequest = *with(&usual, fields)?;
        let highest = self.stage.clusters.iter().flat_map(|cluster| cluster.records.keys()).max();
        let id = NamespaceId::from_bytes([highest.map_or(1, |id| id.as_bytes()[0] + 1); 16]);
        let is_taken = self.here().records.values().any(|record| record.name == request.namespace);
        let decided = register(&request, is_taken, id, &self.here().federation).map(Some);
        self.stage.witness(
            self.at,
            &Moment::Wished(&Wish { old: None, what: Wanted::Register(&request), decided: &decided }),
        );
        if decided.is_ok() {
            self.stage.sights.names.add(id.to_string(), format!("#{name}"));
        }
        Ok(decided)
    }

    fn decide(&self, verb: &str, rest: &str) -> Result<Decided> {
        let (old, here, now) = (self.record()?, &self.stage.clusters[self.at], self.stage.now);
        let (federation, version) = (&here.federation, |word: &str| word.parse().map(FailoverVersion));
        let request = if verb == "update" { Some(message(rest)?) } else { None };
        let decided = match (verb, &rest.split_whitespace().collect::<Vec<_>>()[..]) {
            ("update", _) => update::update(old, &request.clone().unwrap_or_default(), now, federation).map(Some),
            ("deprecate", _) => update::deprecate(old, federation).map(Some),
            ("remove", _) => {
                removal::remove(old, |name| here.records.values().any(|it| it.name == name), now, federation)
            }
            ("add-attributes", _) => {
                use proto::temporal::api::operatorservice::v1::AddSearchAttributesRequest as Add;
                let wanted: Add = message(&format!("search_attributes={{{rest}}}"))?;
                search_attributes::register(old, &wanted.search_attributes, now, federation)
            }
            ("remove-attribute", &[name]) => search_attributes::remove(old, &[name.into()], now, federation),
            ("hear", _) => {
                self.stage.merged(self.at, &change(&replication::task_of_answer(replication::describe(old)), rest)?)
            }
            ("resume", _) => Ok(recovery::resume(old, here.store.life(), now, federation)),
            ("stop", &[to, from, time]) => {
                handover::stop(old, &to.into(), version(from)?, now + duration(time)?, federation).map(Some)
            }
            ("switch", &[to, from, time]) => {
                handover::switch(old, &to.into(), version(from)?, now, now + duration(time)?, federation).map(Some)
            }
            ("release", _) => Ok(Some(handover::release(old))),
            ("take-back", &[from]) => handover::take_back(old, version(from)?, now, federation).map(Some),
            ("decided", &[to, under]) => Ok(handover::decided(old, &to.into(), version(under)?, now, federation)),
            ("pair", partner) => {
                Ok(handover::paired(old, partner.first().map(|name| ClusterName::from(*name)).as_ref()))
            }
            _ => bail!("unknown namespace step {verb}, or wrong arguments"),
        };
        let what = request.as_ref().map_or(Wanted::Other(verb, rest), Wanted::Update);
        self.stage.witness(
            self.at,
            &Moment::Wished(&Wish { old: Some(old).filter(|_| verb != "hear"), what, decided: &decided }),
        );
        Ok(decided)
    }

    /// Applies a change. Prints what changes, whether it is replicated, and which clusters are first asked whether the
    /// name is free.
    fn apply(&mut self, decided: Decided) -> Result<()> {
        match decided {
            Err(refusal) => self.stage.see(&format!("{refusal:?}")),
            Ok(None) => self.stage.see("no change"),
            Ok(Some(change)) => {
                let (new, here) = (&change.namespace, name(self.at).into());
                let old = self.stage.clusters[self.at].records.get(&new.id);
                let row = |record: Option<&Namespace>| {
                    rows::Namespace::decode(&*record.map(stored::encode).unwrap_or_default())
                };
                let asked = words(collision::concerned(old, new, &here).iter().map(ToString::to_string));
                let text = words([
                    changes(&reflect(&row(old)?), &reflect(&row(Some(new))?)),
                    change.publish.map_or("(kept here)".into(), |operation| format!("(sent as {operation:?})")),
                    only_if(!asked.is_empty(), format!("(asks {asked})")),
                    words(self.collisions(&new.name, &Held::after(old, new, &here))),
                ]);
                self.stage.see(&text);
                self.stage.change(self.at, change);
            }
        }
        Ok(())
    }

    fn compare(&mut self) -> Result<()> {
        let ours = self.record()?;
        let found = self.collisions(&ours.name, &Held::of(ours, &name(self.at).into()));
        self.stage.see(found.first().map_or("no collision", String::as_str));
        Ok(())
    }

    /// Asks the other clusters for their namespaces of this name.
    fn collisions(&self, wanted: &str, ours: &Held) -> Vec<String> {
        let with = |peer: usize| {
            let theirs = self.stage.clusters[peer].records.values().find(|record| record.name == wanted)?;
            let theirs = Held::of_answer(&replication::describe(theirs), &name(peer).into())?;
            Some(collision::between(wanted, ours, &theirs)?.to_string())
        };
        self.stage.peers(self.at).into_iter().filter_map(with).collect()
    }
}
