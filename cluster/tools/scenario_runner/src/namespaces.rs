//! Follows where each namespace is active.

use std::collections::BTreeMap;

use proto::temporal::api::workflowservice::v1::{ListNamespacesRequest, ListNamespacesResponse};
use tokio::sync::watch;
use tonic::Status;

use crate::{client::Client, gateway::Gateway};

/// What each cluster has last said. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Namespaces(watch::Sender<Views>);

/// By cluster, and then by namespace.
type Views = BTreeMap<String, BTreeMap<String, Active>>;

#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Active {
    pub(crate) version: i64,
    pub(crate) cluster: String,
}

impl Namespaces {
    /// Asks a cluster again.
    pub(crate) async fn refresh(&self, gateway: &Gateway, cluster: &str) -> Result<(), Status> {
        let (mut view, mut request) =
            (BTreeMap::new(), ListNamespacesRequest { page_size: 1_000, ..Default::default() });
        loop {
            let page: ListNamespacesResponse = Client::observer(gateway, cluster).call(&request).await?;
            view.extend(page.namespaces.into_iter().filter_map(|it| {
                Some((
                    it.namespace_info?.name,
                    Active { version: it.failover_version, cluster: it.replication_config?.active_cluster_name },
                ))
            }));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                self.0.send_if_modified(|views| views.insert(cluster.into(), view.clone()) != Some(view));
                return Ok(());
            }
        }
    }

    /// The claim with the highest failover version.
    pub(crate) fn active(&self, namespace: &str) -> Active {
        self.0.borrow().values().filter_map(|view| view.get(namespace)).max().cloned().unwrap_or_default()
    }

    pub(crate) fn is_unanimous(&self, namespace: &str) -> bool {
        let active = self.active(namespace);
        self.0.borrow().values().all(|view| view.get(namespace) == Some(&active))
    }

    pub(crate) async fn wait_for(&self, namespace: &str, is_awaited: impl Fn(&Active) -> bool) -> Active {
        let mut changes = self.0.subscribe();
        loop {
            match self.active(namespace) {
                active if is_awaited(&active) => return active,
                _ => _ = changes.changed().await,
            }
        }
    }
}
