//! The HTTP API: the examples in its documentation, and who may call it. Responses are compared with the real server's
//! in `differential/http_api.rs`.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tests::{
    certificates::Authority,
    pages::{ask, http, page},
    pair::{self, Keep},
    provision, secured,
    server::Server,
    tokens::Issuer,
};

/// In the documentation, each command is followed by its response. `"..."` matches anything.
#[test]
fn documented_commands_return_the_documented_responses() {
    let server = Server::meridian("http-api-page", 1, &[]);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/http-api.md");
    let text = fs::read_to_string(file).expect("the page");
    requirements::require("curl");
    let mut seen = 0;
    for part in text.split("```sh\n").skip(1) {
        let (command, rest) = part.split_once("```").expect("the end of a command");
        let (_, response) = rest.split_once("```json\n").expect("an answer");
        let expected = response.split_once("```").expect("the end of an answer").0;
        let expected: Value = serde_json::from_str(expected).unwrap_or_else(|error| panic!("{error}: {expected}"));
        let command = command.replace("localhost:7243", &http(server.address(0)));
        let output = Command::new("sh").args(["-euc", &command]).output().expect("a shell");
        let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
            panic!("{error}: {command}{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()))
        });
        assert!(fits(&expected, &response), "{command}{response:#}\nis not\n{expected:#}");
        seen += 1;
    }
    assert!(seen >= 4, "{seen} commands");
}

fn fits(expected: &Value, seen: &Value) -> bool {
    const ANY: &str = "...";
    match (expected, seen) {
        (Value::String(any), _) if any == ANY => true,
        (Value::Object(expected), Value::Object(seen)) => {
            let named = |name: &String| name == ANY || seen.contains_key(name);
            let fit = |(name, seen): (&String, &Value)| match expected.get(name) {
                Some(expected) => fits(expected, seen),
                None => expected.contains_key(ANY),
            };
            expected.keys().all(named) && seen.iter().all(fit)
        }
        (Value::Array(expected), Value::Array(seen)) => {
            expected.len() == seen.len() && expected.iter().zip(seen).all(|(expected, seen)| fits(expected, seen))
        }
        _ => expected == seen,
    }
}

#[test]
fn with_tls_and_tokens_the_api_takes_both() {
    let (ca, issuer) = (Authority::new("http-api"), Issuer::new("http-api-keys"));
    ca.issue("client", "client.example");
    let [a, _b] = secured::pair_with("http-api-tls", Some(&ca), &issuer.configuration());
    let port = http(a.address());
    let curl = |arguments: &[&str]| {
        let path = |file: &str| ca.folder().join(file).display().to_string();
        requirements::require("curl");
        let mut command = Command::new("curl");
        command.args(["--silent", "--cacert", &path("ca.pem")]).args(arguments);
        if arguments.contains(&"--cert") {
            command.args([&path("client.pem"), "--key", &path("client.key")]);
        }
        let output = command.arg(format!("https://{port}/cluster/namespaces")).output().expect("curl");
        serde_json::from_slice::<Value>(&output.stdout).ok()
    };
    let bearer = |permission: &str| format!("Authorization: Bearer {}", issuer.token(&[permission]));

    assert_eq!(curl(&[]), None, "a certificate is required");
    assert_eq!(curl(&["--cert"]).expect("an answer")["code"], 7, "and a token");
    assert_eq!(curl(&["-H", &bearer("default:read"), "--cert"]).expect("an answer")["code"], 7, "and its permission");
    let list = curl(&["-H", &bearer("temporal-system:read"), "--cert"]).expect("an answer");
    assert!(list.get("code").is_none(), "{list}");

    assert_eq!(page(&port, "/healthz").0, 200, "health has no TLS");
    let (code, refusal) = page(&port, "/cluster/namespaces");
    assert_eq!(code, 403, "{refusal}");
    assert!(refusal.contains("use https"), "{refusal}");
}

#[test]
fn hosts_and_origins_that_are_not_allowed_are_refused() {
    let file = provision::scratch("http-api-hosts").join("limits.yaml");
    fs::write(&file, "frontend.httpAllowedHosts: [{value: [127.0.0.1, a.example]}]").expect("write");
    let more = format!("dynamicConfigClient: {{filepath: {}}}", file.display());
    let server = pair::alone("http-api-hosts-server", Keep::InMemory, &more);
    let address = http(server.address(0));
    let code = |verb: &str, path: &str, headers: &[(&str, &str)]| ask(&address, verb, path, headers, "").0;
    assert_eq!(code("GET", "/system-info", &[]), 200);
    assert_eq!(code("GET", "/system-info", &[("host", "a.example")]), 200);
    assert_eq!(code("GET", "/system-info", &[("host", "b.example")]), 403);
    assert_eq!(code("GET", "/healthz", &[("host", "b.example")]), 200, "machines that watch use any name");
    let foreign = [("sec-fetch-site", "cross-site")];
    assert_eq!(code("POST", "/cluster/namespaces", &foreign), 403);
    let (_, refusal) = ask(&address, "POST", "/cluster/namespaces", &[], "{}");
    assert_eq!(serde_json::from_str::<Value>(&refusal).expect("JSON")["code"], json!(3), "{refusal}");
}
