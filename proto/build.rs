//! Generates the crate: the public API from its published definitions, the rest from the files below `proto/`.

#![allow(clippy::print_stdout, reason = "it is how a build script talks to cargo")]

#[path = "build/services.rs"]
mod services;
#[path = "build/shapes.rs"]
mod shapes;

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use protox::{
    Compiler,
    file::{ChainFileResolver, GoogleFileResolver, IncludeFileResolver},
};
use serde_json::Value;

/// The root files of the public API. Their imports are included transitively.
const PUBLIC: [&str; 5] = [
    "temporal/api/workflowservice/v1/service.proto",
    "temporal/api/operatorservice/v1/service.proto",
    "temporal/api/errordetails/v1/message.proto",
    "temporal/api/sdk/v1/workflow_metadata.proto",
    "google/rpc/status.proto",
];

/// Packages that only define options: descriptors refer to them, generated code does not.
const OPTIONS: [&str; 3] = ["google.api", "nexusannotations.v1", "temporal.api.protometa.v1"];

/// The large and rare parts of a replication task. Inline, they would be copied whenever any task is moved.
const BOXED: [&str; 6] = [
    "ReplicationTask.raw_task_info",
    "ReplicationTask.attributes.namespace_task_attributes",
    "ReplicationTask.attributes.sync_activity_task_attributes",
    "ReplicationTask.attributes.task_queue_user_data_attributes",
    "SyncVersionedTransitionTaskAttributes.versioned_transition_artifact",
    "SyncWorkflowStateTaskAttributes.workflow_state",
];

/// The messages whose fields `src/tolerant/` decodes, with their packages.
const TOLERANT: [(&str, &str); 3] = [
    ("temporal.api.failure.v1", "Failure"),
    ("temporal.api.nexus.v1", "Failure"),
    ("temporal.server.api.replication.v1", "WorkflowReplicationMessages"),
];

/// The messages whose bytes `src/owning.rs` decodes, because the state of a run keeps them.
const OWNING: [(&str, &str); 2] = [("temporal.api.common.v1", "Payload"), ("temporal.api.common.v1", "Internal")];

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("no OUT_DIR")?);
    let published = definitions()?;
    let own = Path::new("proto");
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=build");
    println!("cargo:rerun-if-changed={}", own.display());
    println!("cargo:rerun-if-changed={}", published.display());

    let compiler = compile(own, &published)?;
    // Written with their options, because the `google.api.http` options define the HTTP routes of the methods.
    fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;

    let mut files = compiler.file_descriptor_set();
    files.file.retain(|file| !OPTIONS.contains(&file.package()));
    fs::write(out.join("shapes.rs"), shapes::table(&files))?;
    let mut config = prost_build::Config::new();
    config.enable_type_names().type_name_domain(["."], "type.googleapis.com").bytes(["."]).btree_map(["."]);
    for field in BOXED {
        config.boxed(format!(".temporal.server.api.replication.v1.{field}"));
    }
    config.boxed(".meridian.batch.v1.Progress.rewind");
    config.service_generator(Box::new(services::Services)).include_file("packages.rs").compile_fds(files)?;
    for (module, messages) in [("tolerant", &TOLERANT[..]), ("owning", &OWNING)] {
        for (package, name) in messages {
            let declaration = format!("pub struct {name} {{");
            patch(&out, package, &declaration, &format!("#[prost(prost_path = \"crate::{module}\")]\n{declaration}"))?;
        }
    }
    // prost calls the functions at the path that a `oneof` names, and has no option to change that path.
    let oneof = |path| format!("oneof = \"{path}\"");
    patch(&out, "temporal.api.history.v1", &oneof("history_event::Attributes"), &oneof("crate::event_attributes"))
}

/// Replaces a text that the generated code of a package has exactly once.
fn patch(out: &Path, package: &str, generated: &str, replacement: &str) -> Result<(), Box<dyn Error>> {
    let file = out.join(format!("{package}.rs"));
    let code = fs::read_to_string(&file)?;
    if code.matches(generated).count() != 1 {
        return Err(format!("{} does not have {generated} exactly once", file.display()).into());
    }
    Ok(fs::write(file, code.replace(generated, replacement))?)
}

/// The folder of the published definitions. Only cargo knows where the sources of a package are.
fn definitions() -> Result<PathBuf, Box<dyn Error>> {
    let mut cargo = Command::new(env::var_os("CARGO").ok_or("no CARGO")?);
    cargo.args(["metadata", "--locked", "--all-features", "--format-version=1"]);
    cargo.arg("--filter-platform").arg(env::var("TARGET")?);
    let output = cargo.output()?;
    if !output.status.success() {
        return Err(format!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().ok_or("no packages")?;
    let published = packages.iter().find(|package| package["name"] == "temporalio-protos").ok_or("no definitions")?;
    let manifest = Path::new(published["manifest_path"].as_str().ok_or("no path of the definitions")?);
    Ok(manifest.with_file_name("protos"))
}

/// Compiles our own files and the public API with all their imports, without comments and source positions.
fn compile(own: &Path, published: &Path) -> Result<Compiler, Box<dyn Error>> {
    let mut resolver = ChainFileResolver::new();
    resolver.add(IncludeFileResolver::new(own.to_path_buf()));
    resolver.add(IncludeFileResolver::new(published.join("api_upstream")));
    resolver.add(IncludeFileResolver::new(published.to_path_buf()));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).include_source_info(false);
    compiler.open_files(PUBLIC)?;
    for file in proto_files(own)? {
        compiler.open_file(file)?;
    }
    Ok(compiler)
}

/// Every `.proto` file below `dir`, in a fixed order.
fn proto_files(dir: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(proto_files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
