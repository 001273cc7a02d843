//! Nexus endpoints, as operators manage them.

use serde_json::json;
use tests::{raw::payload, request::merged};

use super::compare::compare;

#[test]
fn endpoints_are_created_changed_and_deleted() {
    compare("endpoints", async |side| {
        let workers = |namespace, queue| json!({"worker": {"namespace": namespace, "taskQueue": queue}});
        let spec = json!({"name": "managed", "description": payload(&json!("d")), "target": workers("default", "q")});
        for (name, fields) in [
            ("no name", json!({"name": ""})),
            ("one letter", json!({"name": "a"})),
            ("a digit first", json!({"name": "1a"})),
            ("a hyphen last", json!({"name": "a-"})),
            ("a long name", json!({"name": "a".repeat(201)})),
            ("a long description", json!({"description": payload(&json!("d".repeat(20_000)))})),
            ("no namespace", json!({"target": workers("", "q")})),
            ("an unknown namespace", json!({"target": workers("unknown", "q")})),
            ("no queue", json!({"target": workers("default", "")})),
        ] {
            side.step(name, "CreateNexusEndpoint", json!({"spec": merged(spec.clone(), fields)})).await;
        }
        for target in [json!({}), json!({"external": {}}), json!({"external": {"url": "ftp://files.test"}})] {
            side.call("CreateNexusEndpoint", json!({"spec": {"name": "outside", "target": target}})).await;
        }
        let id = side.call("CreateNexusEndpoint", json!({"spec": spec})).await["endpoint"]["id"].clone();
        side.step("the name again", "CreateNexusEndpoint", json!({"spec": spec})).await;
        let renamed = merged(spec, json!({"name": "renamed"}));
        for version in [0, 2, 1] {
            let change = json!({"id": id, "version": version, "spec": renamed});
            let changed = side.step(&format!("change version {version}"), "UpdateNexusEndpoint", change).await;
            side.note("its version", changed["endpoint"]["version"].clone());
        }
        for list in
            [json!({"name": "managed"}), json!({"name": "renamed"}), json!({"pageSize": -1}), json!({"pageSize": 1001})]
        {
            side.step(&format!("list {list}"), "ListNexusEndpoints", list).await;
        }
        side.call("GetNexusEndpoint", json!({"id": "none"})).await;
        for version in [0, 2, 2] {
            side.call("DeleteNexusEndpoint", json!({"id": id, "version": version})).await;
            side.step(&format!("get after deleting {version}"), "GetNexusEndpoint", json!({"id": id})).await;
        }
    });
}
