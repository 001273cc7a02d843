//! PostgreSQL from an operator's view: a command sets up the schema, a database without one is refused, and the
//! password is never printed.

use serde_json::json;
use tests::{
    certificates::Environment,
    cli::{meridian, meridian_with},
    config::Config,
    provision,
};

#[test]
fn a_database_is_prepared_by_command() {
    let server = scratch_postgres::shared();
    let name = server.create();
    let url = server.url(&name);
    let store = format!("database {name} at {}:5432", server.folder().display());
    let schema = |verb: &str| meridian(&["schema", verb, "--store", &url, "-o", "json"]);
    let expected = |version: Option<i64>, before: Option<i64>| json!({"store": store, "version": version, "before": before, "known": 7});
    assert_eq!(schema("version").json(), expected(None, None));
    let refused = schema("update");
    assert_eq!(refused.code, Some(1));
    assert_eq!(refused.err, format!("meridian: {store} has no tables yet: run meridian schema setup --store URL\n"));
    assert_eq!(schema("setup").json(), expected(Some(7), None));
    for verb in ["setup", "update", "version"] {
        assert_eq!(schema(verb).json(), expected(Some(7), Some(7)), "{verb}");
    }
    server.query(&name, "UPDATE meridian_schema SET version = 9");
    assert_eq!(schema("version").json(), expected(Some(9), Some(9)));
    for verb in ["setup", "update"] {
        let refused = schema(verb);
        assert!(
            !refused.success && refused.err.contains("has schema version 9 and this binary supports"),
            "{refused:?}"
        );
    }
}

#[test]
fn a_url_that_is_wrong_is_not_repeated() {
    for url in [
        "mysql://me:hunter2@127.0.0.1:1/m",
        "oracle://me:hunter2@db/m",
        "postgres://me:hunter2@db:x/m",
        "postgres://me:hunter2@127.0.0.1:1/m",
    ] {
        let refused = meridian(&["schema", "version", "--store", url]);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(!refused.err.contains("hunter2") && refused.err.lines().count() == 1, "{}", refused.err);
    }
}

#[test]
fn a_server_refuses_a_database_that_is_not_prepared() {
    let server = scratch_postgres::shared();
    let name = server.create();
    let folder = provision::scratch("unprepared");
    let file = folder.join("cluster.yaml");
    let sql = format!(
        "{{pluginName: postgres12, databaseName: {name}, connectProtocol: unix, connectAddr: '{}', \
         user: meridian, password: hunter2}}",
        server.folder().display()
    );
    std::fs::write(&file, Config::example("a").set("sql", sql).text()).expect("write the configuration");
    let refused = meridian(&["server", "--config", file.to_str().expect("a path in UTF-8")]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    let said = format!("{}{}", refused.out, refused.err);
    assert!(said.contains("has no tables yet: run meridian schema setup --store URL"), "{said}");
    assert!(!said.contains("hunter2"), "{said}");
}

#[test]
fn a_file_of_authorities_replaces_those_of_the_system() {
    let server = scratch_postgres::TlsServer::start();
    let system = Environment::default().and("SSL_CERT_FILE", &server.authority.display().to_string());
    let url = format!("postgres://meridian@{}:{}/postgres?sslmode=", scratch_postgres::NAME, server.port);
    let check = |rest: &str| meridian_with(&system, &["schema", "version", "--store", &format!("{url}{rest}")]);
    let _ = check("verify-full").ok();
    let _ = check(&format!("require&sslrootcert={}", server.authority.display())).ok();
    for mode in ["require", "verify-ca", "verify-full"] {
        let refusal = check(&format!("{mode}&sslrootcert={}", server.stranger.display())).refused();
        assert!(refusal.contains("invalid peer certificate"), "{mode}: {refusal}");
    }
}
