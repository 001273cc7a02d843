//! Callers present tokens and may do what these allow; clusters present certificates.

use std::fs;

use serde_json::{Value, json};
use tests::{
    certificates::{Authority, Environment},
    cli::{self, Outcome},
    hook,
    pair::{self, Keep},
    provision,
    sdk::{Language, Sdk},
    secured::{self, Secured},
    server::Server,
    tokens::Issuer,
    wait,
};

#[test]
fn callers_may_do_what_their_tokens_allow() {
    let issuer = Issuer::new("authorization-keys");
    let [a, b] = secured::pair_with("authorization", None, &issuer.configuration());
    let bearer = |permissions: &[&str]| a.environment().and("TEMPORAL_API_KEY", &issuer.token(permissions));
    let (nobody, admin) = (a.environment(), bearer(&["temporal-system:admin"]));
    let (writer, reader) = (bearer(&["default:write"]), bearer(&["default:read"]));

    // The clusters authenticate each other by certificate, and need no token.
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);

    let start =
        |who: &Environment, id| ask(&a, who, &format!("workflow start --type T --task-queue q --workflow-id {id}"));
    let _ = start(&writer, "one").ok();
    let refusal = start(&reader, "two").refused();
    assert!(refusal.contains("StartWorkflowExecution requires the role write in namespace \"default\""), "{refusal}");
    assert!(start(&nobody, "three").refused().contains("the call has no token"));
    assert!(ask(&a, &reader, "workflow describe --workflow-id one").success);
    let other = ask(&a, &reader, "workflow describe --workflow-id one --namespace other").refused();
    assert!(other.contains("requires the role read in namespace"), "whether it exists stays unknown: {other}");
    let _ = ask(&a, &writer, "operator namespace update --namespace default --description x").refused();
    let _ = ask(&a, &reader, "operator cluster list").refused();

    // A call that is forwarded to the active cluster carries its token.
    let _ = cli::meridian_with(&writer, &["failover", "default", "--to=b", "--address", a.address()]).refused();
    let _ = cli::meridian_with(&admin, &["failover", "default", "--to=b", "--address", a.address()]).ok();
    wait::until("a call through the standby cluster", || match start(&writer, "four") {
        Outcome { success: true, .. } => Ok(()),
        outcome => Err(outcome.err),
    });
    assert!(cli::meridian_with(&reader, &["status", "--address", a.address()]).refused().contains("the whole cluster"));
    let _ = cli::meridian_with(&admin, &["status", "--address", a.address()]).ok();

    issuer.publish(&[]);
    wait::until("tokens of a key that was withdrawn", || match ask(&a, &admin, "operator cluster list") {
        Outcome { success: false, err, .. } if err.contains("the key of the token is not known") => Ok(()),
        outcome => Err(outcome.out),
    });
}

#[test]
fn commands_need_no_more_than_their_role_and_pages_show_nothing_without_one() {
    let issuer = Issuer::new("roles-keys");
    let [a, b] = secured::pair_with("roles", None, &issuer.configuration());
    let bearer = |permission: &str| a.environment().and("TEMPORAL_API_KEY", &issuer.token(&[permission]));
    let (admin, reader, team) =
        (bearer("temporal-system:admin"), bearer("temporal-system:read"), bearer("default:admin"));
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);
    let run = |who: &Environment, server: &Secured, words: &str| {
        cli::meridian_with(who, &Vec::from_iter(words.split(' ').chain(["-o", "json", "--address", server.address()])))
    };
    let _ = run(&admin, &a, "quorum add b").ok();

    assert_eq!(run(&reader, &a, "status").json()["clusters"].as_array().map(Vec::len), Some(2));
    assert_eq!(run(&team, &a, "policy default --mode recommend").json()["policies"][0]["mode"], "recommend");
    let journal = run(&reader, &a, "quorum journal").json();
    let authors = journal["deeds"].as_array().expect("deeds").iter().map(|entry| &entry["who"]);
    assert_eq!(Vec::from_iter(authors), ["somebody"; 2], "{journal}");

    let page = |name| tests::pages::page(&tests::pages::http(b.address()), &format!("/namespaces/{name}/active"));
    assert_eq!([page("default"), page("none")], [(503, "not here\n".to_owned()), (503, "not here\n".to_owned())]);
}

#[test]
fn certificates_have_permissions_in_every_cluster_and_the_audit_log_says_who_did_what() {
    let (ca, folder) = (Authority::new("certificate-permissions"), provision::scratch("certificate-permissions-audit"));
    ["ops", "billing"].iter().for_each(|name| ca.issue(name, &format!("{name}.example")));
    let log = folder.join("audit.json");
    let more = format!(
        "authorization: {{authorizer: default, claimMapper: default, certificatePermissions: {{ops.example: \
         ['temporal-system:admin'], billing.example: ['default:write']}}}}\n  audit: {{file: '{}'}}",
        log.display()
    );
    let [a, b] = secured::pair_with("certificate-permissions", Some(&ca), &more);
    let [ops, billing] = ["ops", "billing"].map(|file| ca.environment(Some(file), None));
    secured::join(&a, &b, &ops);
    secured::register(&a, &b, &ops);

    // The second call goes through the standby cluster, which forwards the identity from the caller's certificate.
    for (server, id) in [(&a, "one"), (&b, "two")] {
        let start = format!("workflow start --type T --task-queue q --workflow-id {id}");
        let _ = ask(server, &billing, &start).ok();
    }
    let refusal = ask(&a, &billing, "operator cluster list").refused();
    assert!(refusal.contains("ListClusters requires the role admin in the whole cluster"), "{refusal}");

    let text = fs::read_to_string(&log).expect("the audit log");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let of = |subject: &str| lines.iter().filter(|line| line["subject"] == subject).collect::<Vec<_>>();
    let [one, at_standby, two, list] = of("billing.example")[..] else { panic!("{text}") };
    for (line, id) in [(one, "one"), (at_standby, "two"), (two, "two")] {
        let seen = (&line["method"], &line["namespace"], &line["workflow"], &line["allowed"]);
        let method = json!("temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution");
        assert_eq!(seen, (&method, &json!("default"), &json!(id), &json!(true)), "{text}");
    }
    assert_eq!(
        (&list["allowed"], &list["reason"]),
        (&json!(false), &json!("ListClusters requires the role admin in the whole cluster"))
    );
    assert!(!of("ops.example").is_empty(), "{text}");
}

#[test]
fn clusters_without_certificates_know_each_other_by_secrets() {
    let (issuer, folder) = (Issuer::new("cluster-tokens-keys"), provision::scratch("cluster-tokens"));
    let file = folder.join("secrets");
    fs::write(&file, "the-secret-of-both-clusters\n").expect("write secrets");
    let more = format!("clusterTokens: {{a: '{0}', b: '{0}'}}\n  {1}", file.display(), issuer.configuration());
    let [a, b] = secured::pair_without_tls("cluster-tokens", &more);
    let plain = Environment::default().and("TEMPORAL_TLS", "false");
    let bearer = |permission: &str| plain.clone().and("TEMPORAL_API_KEY", &issuer.token(&[permission]));
    let (admin, writer) = (bearer("temporal-system:admin"), bearer("default:write"));
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);

    // A workflow is replicated to b and continues there, and b forwards a call to a.
    let start = |id: &str| format!("workflow start --type T --task-queue q --workflow-id {id}");
    let _ = ask(&a, &writer, &start("one")).ok();
    let _ = ask(&b, &writer, &start("two")).ok();
    let fail_over_to_b = ["failover", "default", "--to=b", "--address", a.address()];
    let _ = cli::meridian_with(&admin, &fail_over_to_b).ok();
    let _ = ask(&b, &writer, "workflow signal --workflow-id one --name n").ok();

    // A new secret is valid alongside the old one until both clusters have it.
    fs::write(&file, "the-next-secret-of-both-clusters\nthe-secret-of-both-clusters\n").expect("write secrets");
    [&a, &b].iter().for_each(|server| server.until_logged("reloaded the cluster's secrets"));
    let _ = cli::meridian_with(&admin, &["failover", "default", "--to=a", "--address", a.address()]).ok();
}

#[test]
fn a_cluster_with_another_secret_is_refused() {
    let (issuer, folder) = (Issuer::new("wrong-token-keys"), provision::scratch("wrong-token"));
    for name in ["a", "b"] {
        fs::write(folder.join(name), format!("what-only-{name}-believes\n")).expect("write secrets");
    }
    // The two names point at different files, so the secret that one cluster presents is not the one that the other
    // expects.
    let more = format!("clusterTokens: {{a: '{0}/a', b: '{0}/b'}}\n  {1}", folder.display(), issuer.configuration());
    let [a, b] = secured::pair_without_tls("wrong-token", &more);
    let plain = Environment::default().and("TEMPORAL_TLS", "false");
    let admin = plain.and("TEMPORAL_API_KEY", &issuer.token(&["temporal-system:admin"]));
    secured::join(&a, &b, &admin);
    a.until_logged(
        "the caller presented a secret that this cluster does not share with a connected cluster of that name",
    );
}

/// Responds like Open Policy Agent, with a policy that forbids all terminations.
fn decide(question: &str) -> String {
    let question: Value = serde_json::from_str(question).expect("JSON");
    let input = &question["input"];
    let is_end = input["method"].as_str().expect("a method").ends_with("/TerminateWorkflowExecution");
    let result = json!({"allow": !is_end && input["subject"] == "somebody", "reason": "nobody ends workflows here"});
    json!({ "result": result }).to_string()
}

#[test]
fn a_service_of_the_operator_decides() {
    let issuer = Issuer::new("decider-keys");
    let address = hook::start(|question| (200, decide(&question.body)));
    let url = format!("http://{address}/v1/data/meridian");
    let more = issuer
        .configuration()
        .replace("authorizer: default", &format!("authorizer: external, external: {{url: '{url}'}}"));
    let [a, b] = secured::pair_with("decider", None, &more);
    // The token has no permission at all: the service decides alone.
    let somebody = a.environment().and("TEMPORAL_API_KEY", &issuer.token(&[]));
    secured::join(&a, &b, &somebody);
    secured::register(&a, &b, &somebody);
    let _ = ask(&a, &somebody, "workflow start --type T --task-queue q --workflow-id one").ok();
    let refusal = ask(&a, &somebody, "workflow terminate --workflow-id one").refused();
    assert!(refusal.contains("nobody ends workflows here"), "{refusal}");
    assert!(
        ask(&a, &a.environment(), "workflow describe --workflow-id one").refused().contains("the call has no token")
    );
}

#[test]
fn workers_continue_with_renewed_tokens() {
    let issuer = Issuer::new("renewal-keys");
    let [a, b] = secured::pair_with("renewal", None, &issuer.configuration());
    let admin = a.environment().and("TEMPORAL_API_KEY", &issuer.token(&["temporal-system:admin"]));
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);
    let environment = a.environment().and("TEMPORAL_API_KEY", &issuer.token(&["default:write"]));
    let sdks = [Language::Python, Language::TypeScript, Language::Go]
        .map(|language| (language, Sdk::start_with(language, &environment)));
    let greet = |what: &str| {
        for (language, sdk) in &sdks {
            let id = format!("{language:?}-{what}");
            let run = sdk.run(a.address(), &format!("{language:?}"), &id, "Greeting", json!([id]));
            assert_eq!(run.result(), json!(format!("Hello, {id}!")), "{id}");
        }
    };
    for (language, sdk) in &sdks {
        sdk.work("worker", a.address(), &format!("{language:?}"));
    }
    greet("first");

    // The identity provider rotates its key. Both keys are valid until all clients have new tokens.
    let next = issuer.successor();
    let token = next.token(&["default:write"]);
    wait::until("the new key", || match ask(&a, &a.environment().and("TEMPORAL_API_KEY", &token), "workflow list") {
        Outcome { success: true, .. } => Ok(()),
        outcome => Err(outcome.err),
    });
    for (_, sdk) in &sdks {
        sdk.ask("renew", json!({"address": a.address(), "token": token})).expect("another token");
    }
    next.publish(&[&next]);
    wait::until("the end of the old key", || match ask(&a, &environment, "workflow list") {
        Outcome { success: false, err, .. } => {
            if err.contains("the key of the token is not known") {
                Ok(())
            } else {
                Err(err)
            }
        }
        outcome => Err(outcome.out),
    });
    greet("second");

    // Once their key is revoked, clients are soon refused.
    next.publish(&[]);
    for (language, sdk) in &sdks {
        wait::until("a refusal", || {
            let start =
                json!({"address": a.address(), "queue": "q", "id": "late", "workflow": "Greeting", "args": ["x"]});
            match sdk.ask("start", start) {
                Err(error) if error.to_lowercase().contains("unauthorized") => Ok(()),
                outcome => Err(format!("{language:?}: {outcome:?}")),
            }
        });
    }
}

fn ask(server: &Secured, who: &Environment, command: &str) -> Outcome {
    let words: Vec<_> = command.split(' ').chain(["--address", server.address()]).collect();
    cli::temporal_with(who, &words)
}

#[test]
fn the_servers_run_an_administrators_drills_without_a_token() {
    let issuer = Issuer::new("scheduled-keys");
    let [a, b] = secured::pair_with("scheduled", None, &issuer.configuration());
    let bearer = |permissions: &[&str]| a.environment().and("TEMPORAL_API_KEY", &issuer.token(permissions));
    let (admin, reader) = (bearer(&["temporal-system:admin"]), bearer(&["temporal-system:read"]));
    secured::join(&a, &b, &admin);
    secured::register(&a, &b, &admin);
    let run = |who: &Environment, line: &str| {
        cli::meridian_with(who, &Vec::from_iter(line.split(' ').chain(["--address", b.address()])))
    };
    wait::until("b to be ready", || Some(run(&reader, "evacuate a --plan")).filter(|it| it.success).ok_or("not yet"));
    for line in ["evacuate a", "failback a", "drill schedule s default --to b", "drill unschedule s"] {
        assert!(run(&reader, line).refused().contains("requires the role admin"), "{line}");
    }
    for drill in ["default --to b --forced", "--evacuate a"] {
        let _ = run(&admin, &format!("drill schedule s {drill} --stay 0")).ok();
        let ended = wait::until("the drill to end", || {
            let schedule = run(&reader, "drill schedules -o json").json()["schedules"][0].take();
            if schedule["ended"] == 1 { Ok(schedule) } else { Err(schedule) }
        });
        assert_eq!(ended["last_result"], "passed", "{drill}");
    }
    assert!(run(&reader, "doctor").ok().starts_with("No findings"));
}

/// Here `a` stands for Temporal: it shares no secret with `b`, and serves replication only to an administrator.
#[test]
fn an_api_key_is_sent_with_replication_calls_and_not_with_forwarded_ones() {
    let (issuer, file) = (Issuer::new("api-key-keys"), provision::scratch("api-key").join("key"));
    let [mut a, mut b] = pair::start_with_global("api-key", Keep::OnDisk, "");
    pair::join(&a, &b);
    pair::register(&a, "default");
    fs::write(&file, issuer.token(&["default:write"])).expect("write the key");
    let api_keys = format!("temporalAPIKeys: {{'{}': '{}'}}", a.address(0), file.display());
    for (server, more) in [(&mut a, issuer.configuration()), (&mut b, api_keys)] {
        let _ = server.stop();
        server.configure(|text| text.replace("global:\n", &format!("global:\n  {more}\n")));
        server.restart();
    }
    let anonymous = Environment::default().and("TEMPORAL_TLS", "false");
    let writer = anonymous.clone().and("TEMPORAL_API_KEY", &issuer.token(&["default:write"]));
    let start = |address: &str, caller: &Environment, id: &str| {
        cli::temporal_with(caller, &["workflow", "start", "--type=T", "--task-queue=q", "-w", id, "--address", address])
    };
    let _ = start(a.address(0), &writer, "one").ok();
    let is_replicated = || {
        cli::temporal(b.address(0), &["workflow", "describe", "-w", "one", "--grpc-meta=xdc-redirection=false"]).success
    };
    assert!(!is_replicated(), "the first key has too few rights");

    fs::write(&file, issuer.token(&["temporal-system:admin"])).expect("replace the key");
    wait::until_eq(&true, is_replicated);
    let refused = start(b.address(0), &anonymous, "two").refused();
    assert!(refused.contains("unauthorized"), "{refused}");
    let _ = start(b.address(0), &writer, "two").ok();
}

/// Here `source` stands for Temporal Cloud, which denies its customers the operator service.
#[test]
fn an_import_names_what_it_may_not_read_and_takes_search_attributes_from_the_runs() {
    let issuer = Issuer::new("import-denied-keys");
    let authorizer = hook::start(|question| {
        let is_allowed =
            question.body.contains(r#""allowedByRoles":true"#) || !question.body.contains("OperatorService/");
        (200, json!({"result": is_allowed}).to_string())
    });
    let external = format!("authorizer: external, external: {{url: 'http://{authorizer}/'}}");
    let source =
        secured::alone_without_tls("import-denied", &issuer.configuration().replace("authorizer: default", &external));
    let (token, admin) = (issuer.token(&[]), issuer.token(&["temporal-system:admin"]));
    let admin = Environment::default().and("TEMPORAL_TLS", "false").and("TEMPORAL_API_KEY", &admin);
    let _ = ask(&source, &admin, "operator namespace create -n shop").ok();
    let _ = ask(&source, &admin, "operator search-attribute create -n shop --name Stage --type Int").ok();
    let _ = ask(&source, &admin, "workflow start -n shop --type T --task-queue q --search-attribute Stage=3").ok();

    let target = Server::meridian("import-denied-target", 1, &[]);
    let import = format!("import -n shop --from {} --from-api-key {token} --activate -o json", source.address());
    let refused = cli::meridian_at(target.address(0), &import);
    assert!(!refused.success && refused.err.contains("something is not carried"), "{refused:?}");
    let expected = ["the Nexus endpoints", "the search attributes that no run has"];
    let expected = expected.map(|what| format!("{what}, if there are any: permission denied"));
    assert_eq!(
        cli::meridian_at(target.address(0), &format!("{import} --force")).json()["not_carried"],
        json!(expected)
    );
    let count = cli::temporal(target.address(0), &["workflow", "count", "-n", "shop", "-q", "Stage > 2"]).ok();
    assert_eq!(count.trim(), "Total: 1");
}
