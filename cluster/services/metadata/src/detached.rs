//! Work that always runs to completion once it has started.

use std::future::Future;

use environment::Spawner;
use tokio::sync::oneshot;
use tonic::Status;

/// Runs `work` to completion even if its caller is cancelled: the state in memory must follow what was written.
pub(crate) async fn detached<T: Send + 'static>(
    spawn: &Spawner,
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    let (reply_to, wait) = oneshot::channel();
    spawn(Box::pin(async move {
        // The caller may have stopped waiting.
        let _ = reply_to.send(work.await);
    }));
    wait.await.unwrap_or_else(|_| Err(Status::unavailable("the server is stopping")))
}
