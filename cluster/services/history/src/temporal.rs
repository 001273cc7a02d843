//! Translates what is exchanged with a Temporal peer, by the current record of each namespace.

use std::sync::Arc;

use metadata::{Metadata, TemporalPeer};
use proto::temporal::{api::common::v1::DataBlob, server::api::replication::v1::ReplicationTask};
use replicator::{
    ids::{ClusterId, NamespaceId},
    stream::{
        incoming::run_key_of,
        translation::{Translator, batches_of},
    },
};
use tonic::{Code, Status};

/// The edge towards one Temporal cluster.
#[derive(Clone)]
pub(crate) struct Edge {
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) id: ClusterId,
    pub(crate) peer: TemporalPeer,
}

impl Edge {
    /// `None` unless the peer is a Temporal cluster.
    pub(crate) fn to(metadata: &Arc<Metadata>, id: ClusterId) -> Option<Self> {
        let peer = metadata.clusters().view().peer(id)?.temporal.clone()?;
        Some(Self { metadata: metadata.clone(), id, peer })
    }

    /// Translates events that the peer has sent. They may be ahead of the namespace's record, which is then fetched.
    pub(crate) async fn import(&self, id: NamespaceId, mut batches: Vec<&mut DataBlob>) -> Result<(), Status> {
        if batches.is_empty() || self.try_import(id, &mut batches) {
            return Ok(());
        }
        if let Err(status) = self.metadata.fetch_namespace(id, self.id).await
            && status.code() != Code::NotFound
        {
            return Err(status);
        }
        if !self.try_import(id, &mut batches)
            && let Some(namespace) = self.metadata.namespaces().get_by_id(id)
        {
            batches.into_iter().for_each(|batch| Translator::new(&namespace, &self.peer.server).drop_removed(batch));
        }
        Ok(())
    }

    fn try_import(&self, id: NamespaceId, batches: &mut [&mut DataBlob]) -> bool {
        let Some(namespace) = self.metadata.namespaces().get_by_id(id) else { return false };
        let translator = Translator::new(&namespace, &self.peer.server);
        batches.iter_mut().fold(true, |is_complete, batch| translator.import(batch) & is_complete)
    }

    /// Translates events for the peer.
    pub(crate) fn export<'a>(&self, id: NamespaceId, batches: impl IntoIterator<Item = &'a mut DataBlob>) {
        let Some(namespace) = self.metadata.namespaces().get_by_id(id) else { return };
        batches.into_iter().for_each(|batch| Translator::new(&namespace, &self.peer.server).export(batch));
    }

    pub(crate) fn export_task(&self, task: &mut ReplicationTask) {
        if let Some(run) = run_key_of(task) {
            self.export(run.workflow.namespace, batches_of(task));
        }
    }
}
