//! Copies a namespace from a backup into a running cluster, as a new namespace.
//!
//! The copy is local and runs nothing until one update activates it and gives it its other clusters. Its data names the backup
//! and the query, so that a repeated pass goes on with the same ones.

mod backup;
mod clusters;
mod fates;
mod outcome;
mod runs;
mod settings;

use std::{collections::BTreeMap, time::Duration};

use os::Failed;
use proto::{
    meridian::migration::v1::ImportNamespaceRequest,
    temporal::api::{
        enums::v1 as enums,
        namespace::v1::{NamespaceConfig, UpdateNamespaceInfo},
        workflowservice::v1::{RegisterNamespaceRequest, UpdateNamespaceRequest},
    },
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{Namespace as Record, NamespaceState, federation::RetentionBounds},
    time::{duration, proto_duration},
};
use reports::time::format_duration;

pub use self::{
    backup::{Backup, BackupRun, ListedRun, Reading, Target},
    outcome::{Outcome, State},
};
use self::{
    clusters::Members,
    runs::{Contents, Pass},
};
use crate::migration::{
    import::FINISHED,
    side::{Namespace, Side, call, replication_config},
};

/// The import of one namespace.
#[derive(Debug)]
pub struct ImportBackup {
    /// The name of the copy.
    pub name: String,
    /// Its id, unless an earlier pass has created it.
    pub new_id: NamespaceId,
    /// The query with which the backup was opened; empty if it selects everything.
    pub query: String,
    /// Its retention period, instead of the original's.
    pub retention: Option<Duration>,
    /// Its clusters. Empty: those of the original.
    pub clusters: Vec<String>,
    /// Whether it begins to run its workflows after this pass.
    pub activation: Activation,
    /// How long a peer may make no progress in catching up.
    pub patience: Duration,
}

/// When a pass ends with the activation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Activation {
    /// It does not.
    Later,
    /// If everything is carried.
    IfComplete,
    /// In any case.
    Forced,
}

impl ImportBackup {
    /// Runs one pass.
    ///
    /// # Errors
    ///
    /// [`Failed`]. The same pass can be run again.
    pub async fn run(&self, backup: &dyn Backup, meridian: &Side) -> Result<Outcome, Failed> {
        let original = backup.original();
        let members = Members::choose(meridian, original, &self.clusters).await?;
        self.check_retention(&members)?;
        let contents = Contents::of(backup).await?;
        let existing = self.find_or_create(original, contents, meridian).await?;
        let id = NamespaceId::parse(existing.id()).map_err(|_| Failed("the id of the copy is not a UUID".into()))?;
        let mut outcome = Outcome::default();
        (outcome.namespace, outcome.namespace_id) = (self.name.as_str().into(), id.to_string());
        (outcome.original, outcome.original_id) = (original.name.as_str().into(), original.id.to_string());
        if existing.data(Record::IMPORT_KEY) != Record::IMPORT_RUNNING {
            let peers = existing.clusters().into_iter().filter(|name| *name != existing.active());
            outcome.clusters = [existing.active()].into_iter().chain(peers).map(Into::into).collect();
            outcome.state = State::AlreadyActive;
            return self.wait_for_peers(meridian, outcome).await;
        }

        outcome.clusters = members.all().map(Into::into).collect();
        let not_connected =
            |name| format!("the original was also in {name}, which is no connected Meridian cluster").into();
        outcome.notes.extend(members.missing.iter().map(not_connected));
        if original.is_removed() {
            outcome.add_not_carried("the runs that were erased: the namespace was deleted before the backup".into());
        }
        let retention = self.update_retention(&existing, meridian, &mut outcome).await?;
        settings::copy(backup, meridian, &self.name, &mut outcome).await?;
        let copy = Target { id, name: self.name.clone() };
        Pass { backup, meridian, copy: &copy, retention }.run(contents, &mut outcome).await?;

        let activates = match self.activation {
            Activation::Later => false,
            Activation::IfComplete => outcome.not_carried_count == 0,
            Activation::Forced => true,
        };
        if !activates {
            return Ok(outcome);
        }
        self.activate(original, &members, meridian).await?;
        outcome.state = State::Activated;
        self.wait_for_peers(meridian, outcome).await
    }

    /// The copy of this backup under this query, which is created unless an earlier pass has done that.
    async fn find_or_create(
        &self,
        original: &Record,
        contents: Contents,
        meridian: &Side,
    ) -> Result<Namespace, Failed> {
        let (name, source) = (&self.name, format!("{}/{:016x}", original.id, contents.checksum));
        let Some(existing) = meridian.namespace(name).await? else {
            self.create(original, source, meridian).await?;
            return meridian.existing_namespace(name).await;
        };
        let is_running = existing.data(Record::IMPORT_KEY) == Record::IMPORT_RUNNING;
        let query = existing.data(QUERY_KEY);
        let problem = match (existing.data(BACKUP_KEY) == source, query == self.query) {
            (true, true) => return Ok(existing),
            (true, false) if query.is_empty() => "is a copy of this backup without a --query".into(),
            (true, false) => format!("is a copy of this backup with --query {query:?}"),
            (false, _) if is_running => "is being imported from another source".into(),
            (false, _) => "exists".to_owned(),
        };
        Err(Failed(format!("namespace {name} {problem}: choose another name for this copy with --as")))
    }

    async fn create(&self, original: &Record, source: String, meridian: &Side) -> Result<(), Failed> {
        let mut data = settings::lasting_data(original);
        data.insert(BACKUP_KEY.into(), source);
        if !self.query.is_empty() {
            data.insert(QUERY_KEY.into(), self.query.clone());
        }
        let retention = self.retention.unwrap_or(original.retention);
        let namespace = RegisterNamespaceRequest {
            namespace: self.name.clone(),
            description: original.description.clone(),
            owner_email: original.owner_email.clone(),
            data,
            workflow_execution_retention_period: Some(proto_duration(retention)),
            // The cluster's default may be to archive.
            history_archival_state: enums::ArchivalState::Disabled.into(),
            visibility_archival_state: enums::ArchivalState::Disabled.into(),
            ..Default::default()
        };
        let request = ImportNamespaceRequest { id: self.new_id.to_string(), namespace: Some(namespace) };
        let created = call!(meridian, migrations.import_namespace(request));
        created.map(drop).map_err(meridian.failed(&format!("create namespace {}", self.name)))
    }

    /// The cluster would allow the copy less than a global namespace may have, because the copy is local at first.
    fn check_retention(&self, members: &Members) -> Result<(), Failed> {
        let bounds = RetentionBounds::default();
        let minimum = if members.is_global { bounds.global } else { bounds.local };
        if self.retention.is_some_and(|retention| retention < minimum) {
            return Err(Failed(format!("--retention must be at least {}", format_duration(minimum))));
        }
        Ok(())
    }

    /// Gives a copy of an earlier pass the retention period of this one, and returns the period.
    async fn update_retention(
        &self,
        copy: &Namespace,
        meridian: &Side,
        outcome: &mut Outcome,
    ) -> Result<Duration, Failed> {
        let before = duration(copy.0.config.as_ref().and_then(|it| it.workflow_execution_retention_ttl.as_ref()));
        let Some(retention) = self.retention.filter(|retention| *retention != before) else { return Ok(before) };
        let config =
            NamespaceConfig { workflow_execution_retention_ttl: Some(proto_duration(retention)), ..Default::default() };
        let request =
            UpdateNamespaceRequest { namespace: self.name.clone(), config: Some(config), ..Default::default() };
        meridian.update_namespace(request).await?;
        let note = format!("closed runs that were copied before keep their retention of {}", format_duration(before));
        outcome.notes.push(note.into());
        Ok(retention)
    }

    /// One update, so that no interruption leaves the copy running without its peers.
    async fn activate(&self, original: &Record, members: &Members, meridian: &Side) -> Result<(), Failed> {
        let mut data = BTreeMap::from([(Record::IMPORT_KEY.into(), FINISHED.into())]);
        // The copy is a new namespace of the deployment.
        data.extend(members.is_global.then(|| (Record::DEFAULT_POLICY_KEY.into(), "pending".into())));
        let mut info = UpdateNamespaceInfo { data, ..Default::default() };
        if original.state == NamespaceState::Deprecated {
            info.set_state(enums::NamespaceState::Deprecated);
        }
        let request = UpdateNamespaceRequest {
            namespace: self.name.clone(),
            update_info: Some(info),
            promote_namespace: members.is_global,
            replication_config: members.is_global.then(|| replication_config(members.all())),
            ..Default::default()
        };
        meridian.update_namespace(request).await
    }

    async fn wait_for_peers(&self, meridian: &Side, mut outcome: Outcome) -> Result<Outcome, Failed> {
        for peer in outcome.clusters.iter().skip(1) {
            if let Err(why) = clusters::wait_for_peer(meridian, &self.name, peer.as_str(), self.patience).await {
                outcome.lagging.push(peer.clone());
                meridian.operator.note(&why.0);
            }
        }
        Ok(outcome)
    }
}

/// The entry of a copy's data that has the id of the original, and a checksum of its runs in the backup.
const BACKUP_KEY: &str = "meridian.import.backup";
/// The entry that has the query, if there is one.
const QUERY_KEY: &str = "meridian.import.query";
