//! Steps by which operators and the quorum change a namespace's record.

use anyhow::{Context, Result, bail};
use prost::Message;
use proto::{
    meridian::persistence::v1 as rows,
    temporal::{
        api::workflowservice::v1::RegisterNamespaceRequest, server::api::adminservice::v1::GetNamespaceResponse,
    },
};
use replicator::{
    ids::NamespaceId,
    namespace::{
        Change, Namespace, Refusal,
        collision::{self, NameClaim},
        handover::change as handover,
        recovery,
        register::register,
        removal, replication, search_attributes, stored, update,
    },
    placement::{IdSet, Placement},
    version::{ClusterName, FailoverVersion},
};
use simulations::trace::name;

use super::{Actors, clients::with_defaults, first_word};
use crate::{
    notation::{change, changes, duration, message, reflect, show},
    printer::{only_if, words},
    rules::{ClusterEvent, NamespaceRequest, RequestKind},
};

/// The result of a change request: a change, no change, or a refusal.
type ChangeResult = Result<Option<Change>, Refusal>;

/// A record as Temporal would describe it.
fn without_stamps(record: &Namespace) -> GetNamespaceResponse {
    GetNamespaceResponse { meridian: None, ..replication::describe(record) }
}

impl Actors {
    pub(super) fn operator(&mut self, verb: &str, rest: &str) -> Result<bool> {
        let (word, more) = first_word(rest);
        match (verb, word) {
            ("move", to) => {
                self.at = self.cluster(to)?;
                match self.decide("update", &format!("replication_config.active_cluster_name={to}"))? {
                    Ok(Some(change)) => self.testbed.change(self.at, change),
                    refused => bail!("{refused:?}"),
                }
            }
            ("members", _) => self.step(&format!("namespace update replication_config.clusters=[{rest}]"))?,
            ("namespace", "describe") => self.testbed.print(&show(&without_stamps(self.record()?))),
            ("namespace", "compare") => self.compare()?,
            ("namespace", "register") => self.register(first_word(more)).and_then(|result| self.apply(result))?,
            ("namespace", _) => self.apply(self.decide(word, more)?)?,
            ("handover", _) => self.hand_over(word, more)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn record(&self) -> Result<&Namespace> {
        self.testbed.clusters[self.at].records.get(&self.workflow.namespace).context("the namespace does not exist")
    }

    fn register(&mut self, (name, fields): (&str, &str)) -> Result<ChangeResult> {
        let defaults = format!("namespace={name} workflow_execution_retention_period=24h");
        let request: RegisterNamespaceRequest = *with_defaults(&defaults, fields)?;
        let highest = self.testbed.clusters.iter().flat_map(|cluster| cluster.records.keys()).max();
        let id = NamespaceId::from_bytes([highest.map_or(1, |id| id.as_bytes()[0] + 1); 16]);
        let is_taken = self.here().records.values().any(|record| record.name == request.namespace);
        let result = register(&request, is_taken, id, &self.here().federation).map(Some);
        self.testbed.notify_rules(
            self.at,
            &ClusterEvent::NamespaceRequested(&NamespaceRequest {
                old: None,
                kind: RequestKind::Register(&request),
                result: &result,
            }),
        );
        if result.is_ok() {
            self.testbed.printer.names.add(id.to_string(), format!("#{name}"));
        }
        Ok(result)
    }

    fn decide(&self, verb: &str, rest: &str) -> Result<ChangeResult> {
        let (old, here, now) = (self.record()?, &self.testbed.clusters[self.at], self.testbed.now);
        let (federation, version) = (&here.federation, |word: &str| word.parse().map(FailoverVersion));
        let request = if verb == "update" { Some(message(rest)?) } else { None };
        let result = match (verb, &rest.split_whitespace().collect::<Vec<_>>()[..]) {
            ("update", _) => update::update(old, &request.clone().unwrap_or_default(), now, federation).map(Some),
            ("deprecate", _) => update::deprecate(old, federation).map(Some),
            ("remove", _) => removal::remove(old, |name| here.records.values().any(|it| it.name == name), federation),
            ("add-attributes", _) => {
                use proto::temporal::api::operatorservice::v1::AddSearchAttributesRequest as Add;
                let added: Add = message(&format!("search_attributes={{{rest}}}"))?;
                search_attributes::register(old, &added.search_attributes, now, federation)
            }
            ("remove-attribute", &[name]) => search_attributes::remove(old, &[name.into()], now, federation),
            ("hear", _) => {
                self.testbed.merged(self.at, &change(&replication::task_from_response(without_stamps(old)), rest)?)
            }
            ("resume", _) => Ok(recovery::resume(old, here.store.store_incarnation(), now, federation)),
            ("stop", &[to, from, time]) => {
                handover::pause_writes(old, &IdSet::ALL, &to.into(), version(from)?, now + duration(time)?, federation)
                    .map(Some)
            }
            ("switch", &[to, from, time]) => {
                handover::switch(old, &IdSet::ALL, &to.into(), version(from)?, now, now + duration(time)?, federation)
                    .map(Some)
            }
            ("release", _) => Ok(Some(handover::release(old))),
            ("take-back", &[from]) => handover::take_back(old, &IdSet::ALL, version(from)?, now, federation).map(Some),
            ("decided", &[to, under]) => {
                Ok(handover::quorum_failover(old, &Placement::whole(to.into(), version(under)?), now, federation))
            }
            ("pair", sync_replica) => Ok(handover::set_sync_replica(
                old,
                sync_replica.first().map(|name| ClusterName::from(*name)).as_ref(),
                None,
            )),
            _ => bail!("unknown namespace step {verb}, or wrong arguments"),
        };
        let kind = request.as_ref().map_or(RequestKind::Other(verb, rest), RequestKind::Update);
        self.testbed.notify_rules(
            self.at,
            &ClusterEvent::NamespaceRequested(&NamespaceRequest {
                old: (verb != "hear").then_some(old),
                kind,
                result: &result,
            }),
        );
        Ok(result)
    }

    /// Applies a change. Prints what changes, whether it is replicated, and which clusters are first asked whether the
    /// name is free.
    fn apply(&mut self, result: ChangeResult) -> Result<()> {
        match result {
            Err(refusal) => self.testbed.print(&format!("{refusal:?}")),
            Ok(None) => self.testbed.print("no change"),
            Ok(Some(change)) => {
                let (new, here) = (&change.namespace, name(self.at).into());
                let old = self.testbed.clusters[self.at].records.get(&new.id);
                let row = |record: Option<&Namespace>| {
                    rows::Namespace::decode(&*record.map(stored::encode).unwrap_or_default())
                        .map(|row| rows::Namespace { stamps: None, ..row })
                };
                let consulted = words(collision::affected_clusters(old, new, &here).iter().map(ToString::to_string));
                let text = words([
                    changes(&reflect(&row(old)?), &reflect(&row(Some(new))?)),
                    change.publish.map_or("(kept here)".into(), |operation| format!("(sent as {operation:?})")),
                    only_if(!consulted.is_empty(), format!("(asks {consulted})")),
                    words(self.collisions(&new.name, &NameClaim::after_change(old, new, &here))),
                ]);
                self.testbed.print(&text);
                self.testbed.change(self.at, change);
            }
        }
        Ok(())
    }

    fn compare(&mut self) -> Result<()> {
        let ours = self.record()?;
        let found = self.collisions(&ours.name, &NameClaim::from_namespace(ours, &name(self.at).into()));
        self.testbed.print(found.first().map_or("no collision", String::as_str));
        Ok(())
    }

    /// Asks the other clusters for their namespaces of this name.
    fn collisions(&self, namespace_name: &str, ours: &NameClaim) -> Vec<String> {
        let with = |peer: usize| {
            let theirs = self.testbed.clusters[peer].records.values().find(|record| record.name == namespace_name)?;
            let theirs = NameClaim::from_response(&replication::describe(theirs), &name(peer).into())?;
            Some(collision::between(namespace_name, ours, &theirs)?.to_string())
        };
        self.testbed.peers(self.at).into_iter().filter_map(with).collect()
    }
}
