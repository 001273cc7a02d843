//! Nexus handlers as SDKs implement them: most start a workflow whose callback completes the operation. Each namespace
//! has an endpoint of the same name.

use prost::Message;
use proto::{
    meridian::nexus::v1::{Outcome, Reference},
    temporal::api::{
        common::v1::{Callback, Payload, WorkflowType, callback},
        workflowservice::v1 as api,
    },
};
use replicator::{
    ids::{NamespaceId, RunId, WorkflowKey},
    io::{Call, Delivery, Failure, Outbound, OutboundId, Reply, Request, Response},
    nexus::SYSTEM_URL,
    time::proto_duration,
};

use super::{World, calls::Purpose, shards::NodeId};
use crate::{
    plan::namespace_name,
    program::{self, NEVER, Program, SYNCHRONOUS},
};

/// A run's outbound request in flight.
pub(super) struct OutboundCall {
    node: NodeId,
    id: OutboundId,
    /// The result that the run receives on success.
    success: Delivery,
}

impl World {
    /// Sends a shard's outbound request.
    pub(super) fn send_outbound(&mut self, node: NodeId, cluster: usize, id: OutboundId, outbound: Outbound) {
        let (request, success) = match outbound {
            Outbound::Start { operation, reference, .. } => {
                self.coverage.hit("path: Nexus operation started");
                let token = program::child_name(&operation.request_id, 0);
                let result = Some(Payload { data: operation.request_id.clone().into(), ..Payload::default() });
                let request = match operation.operation.as_str() {
                    // These operations only take the time of a call.
                    SYNCHRONOUS | NEVER => Request {
                        workflow: id.run.workflow.clone(),
                        run: Some(id.run.run),
                        call: Call::UnconfirmedView,
                    },
                    program => self.at_handler(&operation.endpoint, &token, start(&token, program, &reference)),
                };
                let ended = Delivery::Ended(Outcome { result, ..Outcome::default() }, Vec::new());
                (request, if operation.operation == SYNCHRONOUS { ended } else { Delivery::Started(token, Vec::new()) })
            }
            Outbound::Cancel { operation, token } => {
                self.coverage.hit("path: Nexus operation cancel requested");
                (self.at_handler(&operation.endpoint, &token, Call::RequestCancel(Box::default())), Delivery::Accepted)
            }
            Outbound::Callback { to, completion } => {
                self.coverage.hit("path: callback sent");
                let bytes: Vec<u8> = to.header[TOKEN].chars().map(|byte| byte as u8).collect();
                let named = Reference::decode(bytes.as_slice()).expect("the handler wrote it");
                let namespace = NamespaceId::parse(&named.namespace_id).expect("the core wrote it");
                let (workflow, run) = (
                    WorkflowKey { namespace, workflow: named.workflow_id.as_str().into() },
                    RunId::parse(&named.run_id).ok(),
                );
                let call = Call::CompleteOperation(named.into(), completion.as_ref().clone().into());
                (Request { workflow, run, call }, Delivery::Accepted)
            }
        };
        let to = self.believed_active(cluster, &request.workflow);
        self.call(cluster, to, request, Purpose::Outbound(Box::new(OutboundCall { node, id, success })));
    }

    fn at_handler(&self, endpoint: &str, workflow: &str, call: Call) -> Request {
        let named = (0..self.namespaces.len()).find(|number| namespace_name(*number as u32) == endpoint);
        let namespace = self.namespaces[named.expect("the core knows the endpoint")].id;
        Request { workflow: WorkflowKey { namespace, workflow: workflow.into() }, run: None, call }
    }

    /// Delivers the result to the run.
    pub(super) fn on_outbound_reply(&mut self, call: OutboundCall, reply: Option<Reply>) {
        let OutboundCall { node, id, mut success } = call;
        if let (Delivery::Started(_, links), Some(Ok(Response::Started(started)))) = (&mut success, &reply) {
            links.extend(started.link.clone());
        }
        let is_lost = !self.is_healed && self.random.clients.chance(50_000);
        let delivery = match reply.filter(|_| !is_lost) {
            Some(Ok(_) | Err(Failure::AlreadyStarted { .. })) => success,
            Some(Err(Failure::NotFound(why))) if success == Delivery::Accepted => {
                Delivery::Refused(program::failure(&why))
            }
            _ => Delivery::Failed(program::failure("no answer")),
        };
        self.drive(node, |core, now| core.handle_delivery(now, id, delivery));
    }
}

/// The start request of the workflow that handles an operation.
fn start(workflow: &str, program: &str, caller: &Reference) -> Call {
    let token = caller.encode_to_vec().into_iter().map(char::from).collect();
    let to = callback::Nexus { url: SYSTEM_URL.into(), header: [(TOKEN.to_owned(), token)].into() };
    Call::Start(Box::new(api::StartWorkflowExecutionRequest {
        workflow_id: workflow.into(),
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(program::queue()),
        input: Program::parse(program).map(|program| program.to_input()),
        workflow_task_timeout: Some(proto_duration(program::WORKFLOW_TASK_TIMEOUT)),
        request_id: caller.request_id.clone(),
        completion_callbacks: vec![Callback { variant: Some(callback::Variant::Nexus(to)), links: Vec::new() }],
        ..Default::default()
    }))
}

/// The header that identifies the operation, with one character per byte.
const TOKEN: &str = "token";
