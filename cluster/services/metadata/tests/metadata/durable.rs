//! On the real store: acknowledged changes survive a restart, and so do the messages for peers.

use std::{path::Path, sync::Arc, time::Duration};

use environment::Spawner;
use metadata::{
    Join, Metadata, Ports,
    service::{NamespaceCalls, NamespaceFeatures},
};
use proto::temporal::api::workflowservice::v1::UpdateNamespaceRequest;
use replicator_types::time::Timestamp;
use store::{Store, sqlite, sqlite::Location};

use crate::world::{dial, own, registration, serve, without_quorum};

#[tokio::test]
async fn two_clusters_on_files_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (a, a_store) = open(folder.path(), "a", 1).await;
    let calls = NamespaceCalls::new(a.namespaces().clone(), NamespaceFeatures::default());
    {
        let (b, b_store) = open(folder.path(), "b", 2).await;
        let (a_address, b_address) = (serve(a.clone()).await.to_string(), serve(b.clone()).await.to_string());
        a.join(Join { address: b_address, connection: true, ..Default::default() }).await.unwrap();
        b.join(Join { address: a_address, connection: true, ..Default::default() }).await.unwrap();
        b.start(without_quorum());
        calls.register(registration("alpha", &["a", "b"])).await.unwrap();
        appeared(&b, "alpha").await;
        while a_store.published_acks().await.unwrap().get("b") != Some(&0) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        b.stop();
        b_store.close().await;
    }

    // While `b` is down.
    calls.register(registration("beta", &["b", "a"])).await.unwrap();
    let mut request = UpdateNamespaceRequest { namespace: "alpha".into(), ..Default::default() };
    request.replication_config.get_or_insert_default().active_cluster_name = "b".into();
    calls.update(request).await.unwrap();
    let expected = a.namespaces().list();
    a.stop();
    a_store.close().await;

    let (a, a_store) = open(folder.path(), "a", 1).await;
    assert_eq!(a.namespaces().list(), expected);
    assert_eq!(a_store.last_published().await.unwrap(), 2);
    let (b, _) = open(folder.path(), "b", 2).await;
    let address = serve(a.clone()).await.to_string();
    b.join(Join { address, connection: true, ..Default::default() }).await.unwrap();
    b.start(without_quorum());
    appeared(&b, "beta").await;
    let alpha = b.namespaces().get("alpha").unwrap();
    let alpha = if alpha.home().version.0 == 2 { alpha } else { b.namespaces().changed(&alpha).await.unwrap() };
    assert_eq!((alpha.home().cluster.as_str(), alpha.home().version.0), ("b", 2));
    assert_eq!(crate::pair::replicated(b.namespaces().list()), crate::pair::replicated(expected));
}

async fn open(folder: &Path, name: &str, id: i64) -> (Metadata, Arc<dyn Store>) {
    let spawn: Spawner = Arc::new(|work| drop(tokio::spawn(work)));
    let location = Location::File(folder.join(name));
    let mut store = sqlite::open(&location, &spawn).await;
    for _ in 0..100 {
        if store.is_ok() {
            break;
        }
        // The previous store releases the file asynchronously.
        tokio::time::sleep(Duration::from_millis(20)).await;
        store = sqlite::open(&location, &spawn).await;
    }
    let store: Arc<dyn Store> = Arc::new(store.unwrap());
    let clock = Arc::new(|| Timestamp::from_millis(1_000));
    let ports = Ports {
        store: store.clone(),
        clock,
        spawn,
        dial: Arc::new(dial),
        sign: Arc::new(|_, _| {}),
        api_key: Arc::new(|_| None),
        seed: id as u64,
        notify_hosts: None,
    };
    (Metadata::open(ports, own(name, id, "here:1")).await.unwrap(), store)
}

async fn appeared(cluster: &Metadata, name: &str) {
    let appeared = cluster.namespaces().appeared(name);
    tokio::time::timeout(Duration::from_secs(5), appeared).await.expect("within five seconds");
}
