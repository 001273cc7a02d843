//! Routes a request to the host that owns a workflow.

use std::time::Duration;

use host_calls::{Host, HostCallError, Hosts, MOVED, Owner};
use replicator::ids::WorkflowKey;
use tokio::time::sleep;
use tonic::{Response, Status, metadata::MetadataValue};

/// Finds the host of a workflow whose shard may be moving. The requests routed this way are read-only, so they are safe
/// to retry.
pub struct WorkflowRoute<'a> {
    hosts: Option<&'a Hosts>,
    workflow: &'a WorkflowKey,
    tries: u32,
}

impl<'a> WorkflowRoute<'a> {
    /// The route to a workflow. Without `hosts` it leads only to this host.
    pub fn new(hosts: Option<&'a Hosts>, workflow: &'a WorkflowKey) -> Self {
        Self { hosts, workflow, tries: 0 }
    }

    /// The host to try next; `None` if it is this host. The previous host, if any, did not have the workflow.
    ///
    /// # Errors
    ///
    /// [`moved`], after too many attempts.
    pub async fn next(&mut self) -> Result<Option<Host>, Status> {
        let Some(hosts) = self.hosts else {
            // No other host can be asked, so the caller must try again.
            self.tries += 1;
            return if self.tries == 1 { Ok(None) } else { Err(moved()) };
        };
        while self.tries < MAX_ATTEMPTS {
            if self.tries > 0 {
                sleep(RETRY_INTERVAL).await;
            }
            self.tries += 1;
            match hosts.workflow_owner(self.workflow) {
                Owner::Local => return Ok(None),
                Owner::Remote(host) => return Ok(Some(host)),
                Owner::Unassigned => {}
            }
        }
        Err(moved())
    }
}

/// Unwraps another host's response. An unreachable host counts as not having the workflow.
///
/// # Errors
///
/// The host's refusal, or [`moved`].
pub fn host_response<A>(response: Result<Response<A>, HostCallError>) -> Result<A, Status> {
    match response {
        Ok(response) => Ok(response.into_inner()),
        Err(HostCallError::Refused(status)) => Err(status),
        Err(HostCallError::Moved | HostCallError::NotReached | HostCallError::Lost) => Err(moved()),
    }
}

/// The error of a host that does not own the target of a call.
pub fn moved() -> Status {
    let mut status = Status::unavailable("the workflow is moving to another host; try again");
    status.metadata_mut().insert(MOVED, MetadataValue::from_static("true"));
    status
}

/// The maximum number of attempts to find a workflow's host.
const MAX_ATTEMPTS: u32 = 100;

/// The delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
