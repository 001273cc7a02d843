//! Every method of the public API, called with nothing but a namespace.

use serde_json::json;
use tests::raw;
use tonic::Code;

use super::compare::compare;

/// The public API declares these methods, and Temporal's server does not implement them yet. `replication/soft_deletion.rs` tests them.
const ONLY_IN_MERIDIAN: [&str; 3] = ["SoftDeleteNamespace", "RestoreNamespace", "DescribeNamespaceRestore"];

#[test]
fn both_servers_serve_the_same_methods() {
    compare("every method", async |side| {
        for method in raw::rpcs().filter(|method| !ONLY_IN_MERIDIAN.contains(&method.name())) {
            // Other scripts need `default` unchanged.
            let namespace = if method.name().ends_with("Namespace") { "" } else { "default" };
            let request =
                method.input().get_field_by_name("namespace").map_or(json!({}), |_| json!({"namespace": namespace}));
            let code =
                side.quietly_or_not(method.name(), request).await.map_or_else(|refusal| refusal.code, |_| Code::Ok);
            side.note(method.name(), format!("{code:?}").into());
        }
    });
}
