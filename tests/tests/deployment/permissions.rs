//! Authorization of every method of every service, for every role, in its own, another and a missing namespace, over
//! gRPC and HTTP. The expectations follow the access classes that Temporal documents, and are independent of the
//! server's own table.

use std::{collections::BTreeSet, time::Duration};

use prost_reflect::MethodDescriptor;
use serde_json::json;
use tests::{
    pages::{ask, http},
    pair::{self, Keep},
    raw::{self, Client},
    tokens::Issuer,
};
use tonic::Code;

/// The role that a caller needs.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Role {
    Nothing,
    Read,
    Write,
    Admin,
}

/// Whether the role applies to the whole cluster or to the named namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Scope {
    Cluster,
    Namespace,
}

/// The scope and role that a method requires.
fn needed(service: &str, method: &str) -> (Scope, Role) {
    use Role::{Admin, Nothing, Read, Write};
    use Scope::{Cluster, Namespace};
    match (service, method) {
        (WORKFLOW, "GetSystemInfo") | (ADMIN, "DescribeCluster") => (Cluster, Nothing),
        (WORKFLOW, "ListNamespaces" | "GetClusterInfo" | "GetSearchAttributes") => (Cluster, Read),
        (WORKFLOW, "RegisterNamespace" | "UpdateNamespace" | "DeprecateNamespace") => (Namespace, Admin),
        (WORKFLOW, "PollWorkflowExecutionUpdate" | "PollActivityExecution" | "PollNexusOperationExecution") => {
            (Namespace, Read)
        }
        (WORKFLOW, name)
            if ["Get", "List", "Count", "Scan", "Describe", "Query", "Validate"]
                .iter()
                .any(|prefix| name.starts_with(prefix)) =>
        {
            (Namespace, Read)
        }
        (WORKFLOW, _) => (Namespace, Write),
        (OPERATOR, "ListSearchAttributes" | "DescribeNamespaceRestore") => (Namespace, Read),
        (OPERATOR, "SoftDeleteNamespace" | "RestoreNamespace") => (Namespace, Admin),
        (OPERATOR, "AddSearchAttributes" | "RemoveSearchAttributes" | "DeleteNamespace") => (Namespace, Admin),
        (OPERATOR | ADMIN, _) => (Cluster, Admin),
        // Meridian's own services: reads require the role read, and cluster changes and failovers require admin.
        ("meridian.shares.v1.ShareService", "GetPlacement" | "GetWorkload") => (Namespace, Read),
        ("meridian.shares.v1.ShareService", _) => (Namespace, Admin),
        ("meridian.failover.v1.FailoverService", "PlanFailover" | "GetReadiness") => (Namespace, Read),
        ("meridian.failover.v1.FailoverService", _) | (_, "CopyBranch" | "RepairRun" | "ReadRun" | "ReadEvents") => {
            (Namespace, Admin)
        }
        ("meridian.divergence.v1.DivergenceService" | "meridian.verification.v1.VerificationService", _) => {
            (Namespace, Read)
        }
        (
            "meridian.rewind.v1.RewindService",
            "PlanRewind" | "PlanWorkflowRewind" | "DescribeRewind" | "ListRewoundWorkflows",
        ) => (Namespace, Read),
        ("meridian.rewind.v1.RewindService", _) => (Namespace, Write),
        ("meridian.nexus.v1.NexusService", "DispatchNexusTask" | "CompleteNexusOperation") => (Namespace, Write),
        ("meridian.doctor.v1.DoctorService", _) | ("meridian.evacuation.v1.EvacuationService", "PlanEvacuation") => {
            (Cluster, Read)
        }
        (_, name) if name.starts_with("Get") || name.starts_with("List") => (Cluster, Read),
        _ => (Cluster, Admin),
    }
}

/// Each token's permission, its role in the namespace `own`, and its role in the whole cluster.
const TOKENS: [(&str, Role, Role); 8] = [
    ("other:admin", Role::Nothing, Role::Nothing),
    ("own:worker", Role::Nothing, Role::Nothing),
    ("own:read", Role::Read, Role::Nothing),
    ("own:write", Role::Write, Role::Nothing),
    ("own:admin", Role::Admin, Role::Nothing),
    ("temporal-system:read", Role::Read, Role::Read),
    ("temporal-system:write", Role::Write, Role::Write),
    ("temporal-system:admin", Role::Admin, Role::Admin),
];

#[tokio::test]
async fn who_may_call_what() {
    let issuer = Issuer::new("permissions-keys");
    let server = pair::alone_with_global("permissions", Keep::InMemory, &issuer.configuration());
    let client = Client::connect(server.address(0)).await.expect("connect").with_deadline(Duration::from_secs(5));
    let admin = bearer(&client, &issuer, "temporal-system:admin");
    for name in ["own", "existing"] {
        let request = json!({"namespace": name, "workflowExecutionRetentionPeriod": "86400s"});
        admin.call("RegisterNamespace", request).await.expect("a namespace");
    }

    let (mut wrong, mut seen) = (Vec::new(), 0);
    let mut refused = BTreeSet::new();
    for method in raw::every_rpc() {
        let (scope, role) = needed(method.parent_service().full_name(), method.name());
        let about = match scope {
            Scope::Cluster => &[""][..],
            Scope::Namespace => &["own", "existing", "missing"],
        };
        for (permission, in_own, in_cluster) in TOKENS {
            let client = bearer(&client, &issuer, permission);
            for namespace in about {
                let has = if *namespace == "own" { in_own.max(in_cluster) } else { in_cluster };
                let may = role <= has;
                let outcome = client.call_method(&method, namespace).await;
                let code = outcome.as_ref().err().map_or(Code::Ok, |refusal| refusal.code);
                if code == Code::Unimplemented {
                    continue;
                }
                let is_off = outcome.as_ref().is_err_and(|refusal| refusal.message.contains(SWITCHED_OFF));
                let over_http = by_http(server.address(0), &method, &issuer.token(&[permission]), namespace);
                for (transport, is_denied) in
                    [("gRPC", code == Code::PermissionDenied && !is_off), ("HTTP", over_http.unwrap_or(!may))]
                {
                    seen += 1;
                    if is_denied == may {
                        let verb = if may { "refused" } else { "allowed" };
                        wrong.push(format!(
                            "{permission} is {verb} {} of {namespace:?} by {transport}: {outcome:?}",
                            method.full_name()
                        ));
                    }
                }
                if !may {
                    refused.insert(method.full_name().to_owned());
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(seen > 2000 && refused.len() > 75, "{seen} calls, {} methods", refused.len());
}

fn bearer(client: &Client, issuer: &Issuer, permission: &str) -> Client {
    client.with_metadata("authorization", format!("Bearer {}", issuer.token(&[permission])).leak())
}

/// Whether the HTTP API denies the caller; `None` if the method has no HTTP path.
fn by_http(grpc: &str, method: &MethodDescriptor, token: &str, namespace: &str) -> Option<bool> {
    let (verb, path) = raw::http_path(method)?;
    let parts = path.split('/').map(|part| match part {
        "{namespace}" => namespace,
        part if part.starts_with('{') => "x",
        part => part,
    });
    let path = parts.collect::<Vec<_>>().join("/");
    let is_in_body = verb == "POST" && method.input().get_field_by_name("namespace").is_some();
    let body = if is_in_body { json!({ "namespace": namespace }).to_string() } else { String::new() };
    let bearer = format!("Bearer {token}");
    let (code, text) = ask(&http(grpc), verb, &path, &[("authorization", &bearer), ("grpc-timeout", "5S")], &body);
    assert_ne!(code, 404 * u16::from(text.contains("\"Not Found\"")), "{verb} {path}");
    Some(code == 403 && !text.contains(SWITCHED_OFF))
}

/// Some methods return this message, with the code for a denied permission, to authorized callers.
const SWITCHED_OFF: &str = "are disabled. Use worker deployments";

const WORKFLOW: &str = "temporal.api.workflowservice.v1.WorkflowService";
const OPERATOR: &str = "temporal.api.operatorservice.v1.OperatorService";
const ADMIN: &str = "temporal.server.api.adminservice.v1.AdminService";
