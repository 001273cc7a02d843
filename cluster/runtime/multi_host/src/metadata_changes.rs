//! Notifies all other hosts when this host changes a namespace or a cluster.

use std::{sync::Arc, time::Duration};

use environment::Spawner;
use futures_util::{FutureExt, future::join_all};
use host_calls::{Host, Hosts};
use metadata::ports::NotifyHosts;
use proto::meridian::internal::v1::{RefreshRequest, host_service_client::HostServiceClient};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

/// Returns a callback that notifies every other host of a change and waits for their acknowledgements. A host that does
/// not respond in time is retried until it responds or is gone. A host that joins loads everything anyway.
pub fn change_notifier(hosts: Hosts, spawn: Spawner) -> NotifyHosts {
    Arc::new(move || {
        let acknowledged: Vec<_> = hosts.all_others().into_iter().map(|host| start(&spawn, host)).collect();
        async move {
            let _ = timeout(NOTIFY_TIMEOUT, join_all(acknowledged)).await;
        }
        .boxed()
    })
}

/// Notifies one host, whether or not the caller is still waiting.
fn start(spawn: &Spawner, host: Host) -> tokio::sync::oneshot::Receiver<()> {
    let (done, acknowledged) = tokio::sync::oneshot::channel();
    spawn(Box::pin(async move {
        let notifying = async {
            let call = async |mut client: HostServiceClient<Channel>, request| client.refresh(request).await;
            while let Err(error) = host.call(NOTIFY_TIMEOUT, RefreshRequest {}, call).await {
                tracing::info!(host = host.member().address, trouble = %error, "cannot notify a host of a change; retrying");
                sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = notifying => {}
            () = host.wait_until_gone() => {}
        }
        // The caller may have gone.
        let _ = done.send(());
    }));
    acknowledged
}

/// How long a change waits for the other hosts to acknowledge it.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before a failed notification is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
