//! Temporal's production server, built from its Go module, with its schema and its settings.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::database::Database;

/// The server's binary. The first call builds it, where the migration tests look for it too.
pub(super) fn binary() -> anyhow::Result<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../.provision/temporal-{VERSION}"));
    if !folder.join("server").exists() {
        let package = format!("{MODULE}/cmd/server@v{VERSION}");
        output(Command::new("go").args(["install", &package]).env("GOBIN", &folder).env("CGO_ENABLED", "0"))?;
    }
    Ok(folder.join("server"))
}

/// Creates the main database and the visibility database of a cluster, and returns their names.
pub(super) fn create_databases(database: &Database) -> anyhow::Result<[String; 2]> {
    let module = output(Command::new("go").args(["mod", "download", "-json", &format!("{MODULE}@v{VERSION}")]))?;
    let module: Value = serde_json::from_slice(&module)?;
    let schemas = Path::new(module["Dir"].as_str().context("the module has no folder")?).join("schema/postgresql/v12");
    let [main, visibility] = SCHEMAS.map(|(schema, version)| {
        let name = database.0.create();
        database.0.query(&name, &fs::read_to_string(schemas.join(schema).join("schema.sql"))?);
        let row = format!("0 AS version_partition, '{name}'::text AS db_name, '{version}'::text AS curr_version");
        database.0.query(&name, &format!("CREATE TABLE schema_version AS SELECT {row}"));
        anyhow::Ok(name)
    });
    Ok([main?, visibility?])
}

/// No rate limit throttles the load, and the caches hold all of its runs.
pub(super) fn settings() -> Value {
    json!({
        "frontend.rps": 100_000,
        "frontend.namespaceRPS": 100_000,
        "frontend.namespaceCount": 100_000,
        "frontend.persistenceMaxQPS": 100_000,
        "history.rps": 100_000,
        "history.persistenceMaxQPS": 100_000,
        "matching.rps": 100_000,
        "matching.persistenceMaxQPS": 100_000,
        "history.enableHostLevelEventsCache": true,
        "frontend.enableServerVersionCheck": false,
        // By default it takes a minute to notice a peer.
        "system.clusterMetadataRefreshInterval": "5s",
    })
}

/// Trades memory for less garbage collection.
pub(super) const VARIABLES: [&str; 2] = ["GOGC=400", "GOMEMLIMIT=2GiB"];

fn output(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.current_dir("/").output().context("Temporal's server is built with Go")?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

const MODULE: &str = "go.temporal.io/server";
const VERSION: &str = "1.32.0";
const SCHEMAS: [(&str, &str); 2] = [("temporal", "1.19"), ("visibility", "1.14")];
