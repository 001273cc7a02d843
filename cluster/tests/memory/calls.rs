//! Calls any method of a server in this process. No connection is involved, so no buffer of one is counted.

use std::{
    cell::{Cell, RefCell},
    sync::LazyLock,
    time::Duration,
};

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions, Value};
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};
use tonic::{Request, Status, client::Grpc};

use crate::{
    fields::Leaf,
    requests::{Case, Outcome},
    world::{Host, LONG},
};

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("the descriptors"));

/// The methods of the public port. The one that takes a stream is covered by the test of replicated batches.
pub(crate) fn methods() -> impl Iterator<Item = MethodDescriptor> {
    let services = POOL.services().filter(|service| !service.full_name().starts_with("meridian.internal."));
    services.flat_map(|service| Vec::from_iter(service.methods())).filter(|method| !method.is_client_streaming())
}

/// Calls that wait for something. Dropping them cancels them.
pub(crate) type Waiting = JoinSet<()>;

/// A caller in one namespace, and the workflow that its calls are about.
pub(crate) struct Session<'a> {
    host: &'a Host,
    namespace: String,
    workflows: Cell<u64>,
    /// The latest value of each of [`TOKENS`] in a response.
    tokens: RefCell<[Bytes; 2]>,
    /// The id of the latest Nexus endpoint, and of the latest run.
    created: RefCell<[String; 2]>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(host: &'a Host, namespace: &str) -> Self {
        Self {
            host,
            namespace: namespace.into(),
            workflows: Cell::new(0),
            tokens: RefCell::default(),
            created: RefCell::default(),
        }
    }

    pub(crate) async fn in_new_namespace(host: &'a Host, namespace: &str) -> Self {
        let session = Self::new(host, namespace);
        let request = json!({"namespace": namespace, "workflowExecutionRetentionPeriod": "86400s"});
        session.call("RegisterNamespace", request).await.expect("it is registered");
        session
    }

    /// Goes on to another workflow. Returns its id, which also names its task queue and whatever else the calls create.
    pub(crate) fn next_workflow(&self) -> String {
        self.tokens.take();
        self.workflows.set(self.workflows.get() + 1);
        self.id()
    }

    fn id(&self) -> String {
        format!("{}-{}", self.namespace, self.workflows.get())
    }

    /// Makes the call of a case as it is written. Returns its request too.
    pub(crate) async fn try_plain(&self, case: &Case) -> (DynamicMessage, Result<(), Status>) {
        let deadline = Instant::now() + LONG;
        loop {
            let mut waiting = self.prepare(case).await;
            let request = self.request(case);
            match self.send(case, request.clone(), &mut waiting).await {
                // The shards of a new server are not ready at once.
                Err(status) if status.message().starts_with("the shard is not ready") && Instant::now() < deadline => {
                    tokio::time::sleep(SETTLING_TIME).await;
                }
                outcome => return (request, outcome),
            }
        }
    }

    /// Makes the call of a case with one large value, which the server may refuse.
    pub(crate) async fn try_large(&self, case: &Case, leaf: &Leaf) -> Waiting {
        let mut waiting = self.prepare(case).await;
        let mut request = self.request(case);
        leaf.enlarge(&mut request, &self.id());
        _ = self.send(case, request, &mut waiting).await;
        waiting
    }

    /// Makes the calls of these methods' first cases, and of those that they follow.
    pub(crate) async fn run_through(&self, methods: &str) -> Waiting {
        let mut waiting = Waiting::new();
        for case in Case::leading_to(methods) {
            // An earlier large value may have used up a limit. The plain request is tried before any of those.
            _ = self.send(&case, self.request(&case), &mut waiting).await;
        }
        waiting
    }

    /// Calls a method with these fields besides the usual ones.
    pub(crate) async fn call(&self, method: &str, fields: serde_json::Value) -> Result<DynamicMessage, Status> {
        let case = Case { fields, ..Case::leading_to(method).pop().expect("the method itself") };
        loop {
            match send(self.host.cluster.routes(), case.method.clone(), self.request(&case)).await {
                Err(status) if status.code() == tonic::Code::Unavailable => tokio::time::sleep(SETTLING_TIME).await,
                outcome => return outcome,
            }
        }
    }

    /// The number of workflows in this cluster.
    pub(crate) async fn count_here(&self) -> i64 {
        let counted = self.call("CountWorkflowExecutions", json!({})).await.expect("they are counted");
        let options = SerializeOptions::new().stringify_64_bit_integers(false);
        counted.serialize_with_options(serde_json::value::Serializer, &options).expect("JSON")["count"]
            .as_i64()
            .unwrap_or(0)
    }

    async fn prepare(&self, case: &Case) -> Waiting {
        self.next_workflow();
        self.run_through(case.after).await
    }

    fn request(&self, case: &Case) -> DynamicMessage {
        let mut request = case.request(&self.namespace, &self.id(), &self.created.borrow());
        for (name, token) in TOKENS.into_iter().zip(&*self.tokens.borrow()) {
            _ = request.try_set_field_by_name(name, Value::Bytes(token.clone()));
        }
        request
    }

    async fn send(&self, case: &Case, request: DynamicMessage, waiting: &mut Waiting) -> Result<(), Status> {
        let response = send(self.host.cluster.routes(), case.method.clone(), request);
        if case.outcome == Outcome::Wait {
            let mut alone = Box::pin(response);
            let Ok(outcome) = timeout(SETTLING_TIME, &mut alone).await else {
                waiting.spawn(async move { drop(alone.await) });
                return Ok(());
            };
            return outcome.map(drop);
        }
        let patience = if case.outcome == Outcome::Refusal { 10 * SETTLING_TIME } else { LONG / 10 };
        let response = timeout(patience, response).await.map_err(|_| Status::deadline_exceeded("it waits"))??;
        let endpoint = response.get_field_by_name("endpoint");
        let endpoint = endpoint.as_ref().and_then(|it| it.as_message()?.get_field_by_name("id"));
        for (new, known) in [endpoint, response.get_field_by_name("run_id")].iter().zip(&mut *self.created.borrow_mut())
        {
            if let Some(Value::String(new)) = new.as_deref() {
                known.clone_from(new);
            }
        }
        for (name, token) in TOKENS.into_iter().zip(&mut *self.tokens.borrow_mut()) {
            if let Some(Value::Bytes(new)) = response.get_field_by_name(name).as_deref() {
                *token = Bytes::copy_from_slice(new);
            }
        }
        Ok(())
    }
}

async fn send(
    routes: tonic::service::Routes,
    method: MethodDescriptor,
    message: DynamicMessage,
) -> Result<DynamicMessage, Status> {
    let mut request = Request::new(Bytes::from(message.encode_to_vec()));
    drop(message);
    request.set_timeout(LONG);
    request.metadata_mut().insert("xdc-redirection", "false".parse().expect("a header"));
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut client = Grpc::new(routes).max_decoding_message_size(usize::MAX);
    client.ready().await.expect("it is always ready");
    let response = client.unary(request, path.parse().expect("a path"), proto::grpc::BytesCodec).await?;
    Ok(DynamicMessage::decode(method.output(), response.into_inner()).expect("a response"))
}

/// The fields that a request takes from an earlier response.
const TOKENS: [&str; 2] = ["task_token", "conflict_token"];

/// A call that has not returned by then is taken to wait.
const SETTLING_TIME: Duration = Duration::from_millis(20);
