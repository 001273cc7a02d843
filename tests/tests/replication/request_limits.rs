//! No request harms the others. Every list, map and recursive field of every method is filled up to its limit and past it,
//! against two clusters with 1 GB each.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use prost::{Message as _, encoding};
use prost_reflect::{DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MethodDescriptor};
use proto::{
    MAX_FAILURE_CHAIN,
    limits::{Limits, MAX_DEPTH},
};
use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    raw::{self, Client, Refusal},
    request::{self, command, merged},
    server::Server,
    wait,
};

/// The fields from a request down to one that can grow.
type Path = Vec<FieldDescriptor>;

/// The shortest path to each field of a request that can grow.
fn paths(method: &MethodDescriptor) -> Vec<Path> {
    let (mut open, mut seen, mut found) =
        (VecDeque::from([(method.input(), Path::new())]), BTreeSet::new(), Vec::new());
    while let Some((message, before)) = open.pop_front() {
        for field in message.fields() {
            let path = [before.clone(), vec![field.clone()]].concat();
            if let Some(inner) = field.kind().as_message().filter(|inner| seen.insert(inner.full_name().to_owned())) {
                open.push_back((inner.clone(), path.clone()));
            }
            if field.is_list() || field.is_map() || is_recursive(&field) {
                found.push(path);
            }
        }
    }
    found
}

fn is_recursive(field: &FieldDescriptor) -> bool {
    !field.is_list() && field.kind().as_message() == Some(field.parent_message())
}

fn delimited(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encoding::bytes::encode(number, &content.to_vec(), &mut field);
    field
}

/// A request with this many of the smallest entries, or levels, at the end of a path.
fn filled(path: &[FieldDescriptor], count: usize) -> Vec<u8> {
    let (last, outer) = path.split_last().expect("not empty");
    let number = last.number();
    let content = match last.kind() {
        _ if is_recursive(last) => (0..count).fold(Vec::new(), |inner, _| delimited(number, &inner)),
        Kind::Message(entry) if last.is_map() && entry.map_entry_key_field().kind() == Kind::String => {
            let empty = delimited(number, &delimited(1, b"...."));
            let mut entries = empty.repeat(count);
            for (key, entry) in entries.chunks_mut(empty.len()).enumerate() {
                entry[empty.len() - 4..].copy_from_slice(&[0, 4, 8, 12].map(|shift| b'a' + (key >> shift & 15) as u8));
            }
            entries
        }
        Kind::Message(_) | Kind::String | Kind::Bytes => delimited(number, &[]).repeat(count),
        Kind::Fixed32 | Kind::Sfixed32 | Kind::Float => delimited(number, &vec![0; 4 * count]),
        Kind::Fixed64 | Kind::Sfixed64 | Kind::Double => delimited(number, &vec![0; 8 * count]),
        _ => delimited(number, &vec![0; count]),
    };
    outer.iter().rfold(content, |inner, field| delimited(field.number(), &inner))
}

struct Clusters {
    servers: [Server; 2],
    client: Client,
    workflows: usize,
}

impl Clusters {
    async fn start(name: &str) -> Self {
        let mut servers = pair::start(name, Keep::OnDisk);
        for server in &mut servers {
            // The limit would count the gigabyte that the allocator reserves by default.
            server.kill();
            server.restart_with(["MIMALLOC_ARENA_RESERVE=32MiB", "prlimit", "--data=1000000000"].map(String::from));
        }
        pair::join(&servers[0], &servers[1]);
        pair::register(&servers[0], "shop");
        let client = Client::connect(servers[0].address(0)).await.expect("connect");
        Self { servers, client, workflows: 0 }
    }

    async fn call(&self, rpc: &str, fields: Value) -> Value {
        self.client.call_with_retries(rpc, merged(fields, json!({"namespace": "shop"}))).await.expect(rpc)
    }

    /// What makes a request of this method valid, as far as that is simple: the ids of a new workflow, and its task.
    async fn valid_fields(&mut self, method: &str, attempts: u32) -> Value {
        self.workflows += 1;
        let id = format!("w{}", self.workflows);
        let start = merged(request::start(&id, &id), json!({"requestId": id, "workflowTaskTimeout": "120s"}));
        let names =
            json!({"namespace": "shop", "workflowExecution": {"workflowId": id}, "signalName": "s", "activityId": "a"});
        let (mut fields, poll) = (merged(start.clone(), names), json!({"taskQueue": {"name": id}}));
        let has_task = ["Respond", "Record"].iter().any(|verb| method.starts_with(verb));
        if has_task || ["SignalWorkflow", "Terminate", "RequestCancel"].iter().any(|verb| method.starts_with(verb)) {
            self.call("StartWorkflowExecution", start).await;
        }
        if has_task {
            fields["taskToken"] = self.call("PollWorkflowTaskQueue", poll.clone()).await["taskToken"].take();
        }
        if has_task && method.contains("Activity") {
            let options = json!({"startToCloseTimeout": "3600s", "retryPolicy": {"maximumAttempts": attempts}});
            let commands = [command::activity("a", &id, options)];
            self.call("RespondWorkflowTaskCompleted", json!({"taskToken": fields["taskToken"], "commands": commands}))
                .await;
            fields["taskToken"] = self.call("PollActivityTaskQueue", poll).await["taskToken"].take();
        }
        fields
    }

    /// Sends those of the fields that the method has, followed by encoded ones.
    async fn send(&self, method: &MethodDescriptor, fields: &Value, more: Vec<u8>) -> Result<(), Refusal> {
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let encode = |(name, value): (&String, &Value)| {
            DynamicMessage::deserialize_with_options(method.input(), json!({name: value}), &options)
                .map(|it| it.encode_to_vec())
        };
        let mut parts = Vec::from_iter(fields.as_object().expect("an object").iter().flat_map(encode));
        parts.push(more);
        // These would wait for a task, or for a worker.
        let waits = ["Poll", "Dispatch"].iter().any(|verb| method.name().starts_with(verb)) && fields != &json!({});
        let deadline = Duration::from_secs(if waits { 1 } else { 120 });
        self.client.with_deadline(deadline).call_method_with(method, parts.concat().into()).await
    }

    /// Both serve, and the standby has everything.
    async fn assert_healthy(&self) {
        let [a, b] = self.servers.each_ref().map(|server| server.address(0));
        self.call("StartWorkflowExecution", request::start("last", "nobody")).await;
        for line in ["replication verify shop", "failover shop --to b --plan"] {
            wait::until(line, || Some(cli::meridian_at(a, line)).filter(|it| !it.success).map_or(Ok(()), Err));
        }
        let _ = cli::meridian_at(a, "failover shop --to b").ok();
        let _ = cli::temporal(b, &["workflow", "signal", "-n", "shop", "-w", "last", "--name", "s"]).ok();
    }
}

#[tokio::test]
async fn every_field_is_filled_up_to_its_limit_and_past_it() {
    let (mut clusters, mut accepted) = (Clusters::start("limits").await, BTreeSet::new());
    for method in raw::every_rpc().filter(|method| !method.is_client_streaming()) {
        let limits = if method.full_name().starts_with("temporal.api.") { Limits::PUBLIC } else { Limits::INTERNAL };
        for path in paths(&method) {
            let last = path.last().expect("not empty");
            let limit = if is_recursive(last) { MAX_DEPTH } else { limits.per_field };
            // Text makes a deep request long enough for any service to count it.
            let too_many = [filled(&path, limit + 1), delimited(9_999, &vec![0; limits.per_field])].concat();
            let refusal = clusters.send(&method, &json!({}), too_many).await.expect_err(method.name());
            if refusal.code == tonic::Code::Unimplemented {
                break;
            }
            let what = format!("{} with {}: {refusal}", method.name(), last.full_name());
            assert!(refusal.message.contains(&format!("limit of {limit} ")), "{what}");
            let (fields, most) =
                (clusters.valid_fields(method.name(), 0).await, limit - usize::from(is_recursive(last)) * path.len());
            match clusters.send(&method, &fields, filled(&path, most)).await {
                Ok(()) => _ = accepted.insert(method.name().to_owned()),
                Err(other) => assert_ne!(other.message, refusal.message, "{what}"),
            }
        }
    }
    for method in [
        "StartWorkflowExecution",
        "SignalWorkflowExecution",
        "RecordActivityTaskHeartbeat",
        "RespondWorkflowTaskFailed",
    ] {
        assert!(accepted.contains(method), "nothing of {method} was replicated");
    }
    clusters.assert_healthy().await;
}

#[tokio::test]
async fn a_long_chain_of_causes_is_replicated_and_readable() {
    let mut clusters = Clusters::start("causes").await;
    let method = raw::rpcs().find(|method| method.name() == "RespondActivityTaskFailed").expect("it exists");
    let causes = paths(&method).into_iter().find(|path| path.last().is_some_and(is_recursive)).expect("a failure");
    for (attempts, count) in [(0, 98), (1, 98), (1, 500)] {
        let fields = merged(
            clusters.valid_fields(method.name(), attempts).await,
            json!({"failure": {"applicationFailureInfo": {}}}),
        );
        clusters.send(&method, &fields, filled(&causes, count)).await.expect("it is accepted");
        let reader = if attempts == 1 { "GetWorkflowExecutionHistory" } else { "DescribeWorkflowExecution" };
        let shown = clusters.call(reader, json!({"execution": fields["workflowExecution"]})).await.to_string();
        assert_eq!(shown.matches("\"cause\"").count() + 1, MAX_FAILURE_CHAIN);
    }
    clusters.assert_healthy().await;
}
