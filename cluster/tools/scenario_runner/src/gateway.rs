//! The way of every call of the application: it is recorded, may trigger a step, and goes to the load balancer.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::{Request, Response, Status};

use crate::{
    balancer::Balancer,
    events::Events,
    shared::Shared,
    testbed::Acknowledged,
    timeline::Timeline,
    traffic::{Timing, Traffic, WorkflowKey},
    triggers::Triggers,
};

/// Takes the application's calls. Clones share all state.
#[derive(Clone)]
pub struct Gateway {
    /// Where the calls go.
    pub balancer: Balancer,
    pub(crate) traffic: Shared<Traffic>,
    pub(crate) events: Shared<Events>,
    pub(crate) triggers: Triggers,
    timeline: Timeline,
    calls: Shared<Calls>,
}

#[derive(Default)]
struct Calls {
    count: u64,
    /// When each request without a success was first sent, by its hash. A retry has the same bytes.
    unacknowledged: BTreeMap<u64, Duration>,
}

impl Gateway {
    pub(crate) fn new(balancer: Balancer, timeline: Timeline) -> Self {
        let (traffic, events, triggers, calls) = Default::default();
        Self { balancer, traffic, events, triggers, timeline, calls }
    }

    /// Makes a unary call, to the cluster `via` or to any.
    ///
    /// # Errors
    ///
    /// Those of [`Balancer::call`].
    pub async fn call(
        &self,
        via: Option<&str>,
        path: PathAndQuery,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        self.triggers.until_resumed().await;
        let path = self.balancer.with_worker_faults(via, path, &mut request);
        let (method, message) =
            (path.path().strip_prefix(WORKFLOW_SERVICE).unwrap_or_default(), request.get_ref().clone());
        let (hash, last_sent) =
            (BuildHasherDefault::<DefaultHasher>::default().hash_one(&message), self.timeline.now());
        let first_sent = self.calls.lock().begin(hash, last_sent)?;
        self.traffic.lock().on_request(method, message.clone());
        self.traffic.lock().attempts.on_request(method, &message, last_sent);
        self.announce(|events| events.on_request(method, message.clone()));
        if self.triggers.is_paused() {
            self.triggers.until_resumed().await;
        }

        let response = self.balancer.call(via, path.clone(), request).await?;

        // The step that has paused the application may be followed by one that waits for this very event.
        self.triggers.until_resumed().await;
        self.calls.lock().unacknowledged.remove(&hash);
        self.record(
            method,
            message,
            response.get_ref().clone(),
            Timing { first_sent, last_sent, acknowledged: self.timeline.now() },
        );
        self.triggers.until_resumed().await;
        Ok(response)
    }

    fn record(&self, method: &str, request: Bytes, response: Bytes, timing: Timing) {
        self.traffic.lock().on_response(method, request.clone(), response.clone(), timing);
        let writes = std::mem::take(&mut self.traffic.lock().writes);
        for (WorkflowKey { namespace, id: workflow_id }, write) in writes {
            let took = timing.acknowledged - timing.last_sent;
            self.balancer.testbed.on_acknowledged(&Acknowledged { namespace, workflow_id, write, took });
        }
        self.announce(|events| events.on_response(method, request, response));
    }

    /// Fires the triggers of the events that the traffic has noted, and of those that `read` finds.
    fn announce(&self, read: impl FnOnce(&mut Events) -> Option<()>) {
        let (mut traffic, mut events) = (self.traffic.lock(), self.events.lock());
        events.pending.append(&mut traffic.events);
        read(&mut events);
        for (event, workflow) in std::mem::take(&mut events.pending) {
            events.note(&event, &workflow, traffic.workflows.get(&workflow).map_or("", |it| &it.workflow_type));
            self.triggers.fire(&event, Some(&workflow));
        }
    }
}

impl Calls {
    /// Returns when the request was first sent.
    fn begin(&mut self, hash: u64, now: Duration) -> Result<Duration, Status> {
        self.count += 1;
        if MAX_CALLS < self.count {
            return Err(Status::out_of_range(format!("a scenario records at most {MAX_CALLS} calls")));
        }
        Ok(*self.unacknowledged.entry(hash).or_insert(now))
    }
}

pub(crate) const WORKFLOW_SERVICE: &str = "/temporal.api.workflowservice.v1.WorkflowService/";

/// Bounds the memory of the records.
const MAX_CALLS: u64 = 10_000_000;
