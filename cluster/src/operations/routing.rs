//! Routes a request to the host that owns a workflow.

use std::time::Duration;

use hosts::{Host, Hosts, MOVED, Owner, Trouble};
use replicator::ids::WorkflowKey;
use tokio::time::sleep;
use tonic::{Response, Status, metadata::MetadataValue};

use super::Operations;

/// Finds the host of a workflow whose shard may be moving. The requests routed this way are read-only, so they are safe
/// to retry.
pub(super) struct Way<'a> {
    hosts: Option<&'a Hosts>,
    workflow: &'a WorkflowKey,
    tries: u32,
}

impl Operations {
    /// The route to a workflow.
    pub(super) fn way_to<'a>(&'a self, workflow: &'a WorkflowKey) -> Way<'a> {
        Way { hosts: self.shards.hosts.as_ref(), workflow, tries: 0 }
    }
}

impl Way<'_> {
    /// The host to try next; `None` if it is this host. The previous host, if any, did not have the workflow.
    ///
    /// # Errors
    ///
    /// [`moved`], after too many attempts.
    pub(super) async fn next(&mut self) -> Result<Option<Host>, Status> {
        let Some(hosts) = self.hosts else { return Ok(None) };
        while self.tries < TRIES {
            if self.tries > 0 {
                sleep(PAUSE).await;
            }
            self.tries += 1;
            match hosts.of_workflow(self.workflow) {
                Owner::Here => return Ok(None),
                Owner::There(host) => return Ok(Some(host)),
                Owner::Nobody => {}
            }
        }
        Err(moved())
    }
}

/// Unwraps another host's response. An unreachable host counts as not having the workflow.
pub(super) fn told<A>(answer: Result<Response<A>, Trouble>) -> Result<A, Status> {
    match answer {
        Ok(answer) => Ok(answer.into_inner()),
        Err(Trouble::Refused(status)) => Err(status),
        Err(Trouble::Moved | Trouble::NotReached | Trouble::Lost) => Err(moved()),
    }
}

/// The error of a host that does not own the target of a call.
pub(super) fn moved() -> Status {
    let mut status = Status::unavailable("the workflow is moving to another host; try again");
    status.metadata_mut().insert(MOVED, MetadataValue::from_static("true"));
    status
}

/// The maximum number of attempts to find a workflow's host.
const TRIES: u32 = 100;

/// The delay between attempts.
const PAUSE: Duration = Duration::from_millis(50);
