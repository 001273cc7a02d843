//! The console's page of a run shows payloads as text, and only to those who may read the history.

use serde_json::json;
use tests::{certificates::Environment, cli, hook, pages, secured, tokens::Issuer, wait};

#[test]
fn payloads_are_shown_only_to_those_who_may_read_the_history() {
    let issuer = Issuer::new("run-page-keys");
    // Everybody has the rights of their roles, except that those with a role in `audit` read no history.
    let authorizer = hook::start(|question| {
        let is_denied = question.body.contains("audit") && question.body.contains("GetWorkflowExecutionHistory");
        (200, json!({"result": question.body.contains(r#""allowedByRoles":true"#) && !is_denied}).to_string())
    });
    let external = format!("authorizer: external, external: {{url: 'http://{authorizer}/'}}");
    let server =
        secured::alone_without_tls("run-page", &issuer.configuration().replace("authorizer: default", &external));
    let admin = issuer.token(&["temporal-system:admin"]);
    let admin = Environment::default().and("TEMPORAL_TLS", "false").and("TEMPORAL_API_KEY", &admin);
    let temporal = |line: &str| {
        let words = Vec::from_iter(line.split(' ').chain(["-n", "shop", "--address", server.address()]));
        let _ = cli::temporal_with(&admin, &words).ok();
    };
    temporal("operator namespace create");
    temporal(r#"workflow start -w one --type T --task-queue q --input "<b>secret-input""#);
    temporal(r#"workflow signal -w one --name <i>approve --input "secret-signal""#);
    temporal("workflow terminate -w one --reason secret-reason");

    let page = |permissions: &[&str]| {
        let cookie = format!("meridian-token={}", issuer.token(permissions));
        let headers = Vec::from_iter((!permissions.is_empty()).then_some(("cookie", cookie.as_str())));
        pages::ask(&pages::http(server.address()), "GET", "/console/namespaces/shop/workflows?id=one", &headers, "")
    };
    let shown =
        wait::until("the page", || Some(page(&["shop:read"])).filter(|(code, _)| *code == 200).ok_or("refused")).1;
    for part in ["secret-input", "secret-signal", "secret-reason", "WorkflowExecutionTerminated", "workflow-picture"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(!shown.contains("<b>secret") && !shown.contains("<i>approve"), "{shown}");

    for (permissions, expected, says) in [
        (&[][..], 403, "the call has no token"),
        (&["other:read"], 403, "Not allowed"),
        (&["shop:read", "audit:read"], 200, "You may not read the history of this run."),
    ] {
        let (code, shown) = page(permissions);
        assert!(
            code == expected && shown.contains(says) && !shown.contains("secret-"),
            "{permissions:?}: {code} {shown}"
        );
    }
}
