//! The locations of the published SDKs and CLI, as installed by `provision.sh`.

use std::{
    fs::{self, File},
    iter,
    path::{Path, PathBuf},
    process::Command,
    sync::{LazyLock, Mutex},
};

use requirements::require;

/// The folder of this package.
fn package() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The folder that `provision.sh` installs into.
pub(crate) fn folder() -> PathBuf {
    package().join(".provision")
}

/// Runs `provision.sh` for a set of tests, in one process of the test run at a time.
fn provision(set: &str) {
    let folder = folder();
    fs::create_dir_all(&folder).expect("create tests/.provision");
    let lock = File::create(folder.join("lock")).expect("create tests/.provision/lock");
    lock.lock().expect("lock tests/.provision/lock");
    let done = Command::new(package().join("provision.sh")).arg(set).output().expect("run tests/provision.sh");
    assert!(done.status.success(), "tests/provision.sh: {}", String::from_utf8_lossy(&done.stderr));
}

/// A program among the Python packages.
fn python_program(name: &str) -> PathBuf {
    static DONE: LazyLock<()> = LazyLock::new(|| provision("default"));
    LazyLock::force(&DONE);
    folder().join("python/bin").join(name)
}

/// A file that only the integration tests provision.
fn provisioned(path: &str) -> PathBuf {
    static DONE: LazyLock<()> = LazyLock::new(|| provision("integration"));
    LazyLock::force(&DONE);
    package().join(path)
}

/// The published CLI, which is also the real dev server.
#[must_use]
pub fn temporal() -> PathBuf {
    python_program("temporal")
}

/// The command that runs the Python driver.
#[must_use]
pub fn python() -> Command {
    let mut command = Command::new(python_program("python"));
    command.arg("-u").arg(package().join("sdk/python/driver.py"));
    command
}

/// The command that runs the TypeScript driver.
#[must_use]
pub fn typescript() -> Command {
    require("node");
    let mut command = Command::new("node");
    command.arg(provisioned("sdk/typescript/driver.js"));
    command
}

/// The command that runs the Go driver.
#[must_use]
pub fn go() -> Command {
    require("go");
    Command::new(provisioned(".provision/go/driver"))
}

/// The application of the Java SDK.
#[must_use]
pub fn java() -> Command {
    require("java");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", ".:*", "Orders"]).current_dir(provisioned(".provision/java"));
    java
}

/// The binary under test: `MERIDIAN_BIN`, else the newest of the profiles dist, release and dev.
///
/// # Panics
///
/// When it was not built.
#[must_use]
pub fn meridian() -> PathBuf {
    if let Some(path) = std::env::var_os("MERIDIAN_BIN") {
        return path.into();
    }
    let built = ["dist", "release", "debug"].map(|profile| target().join(profile).join("meridian"));
    let age = |path: &PathBuf| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let newest = built.into_iter().filter_map(|path| Some((age(&path)?, path))).max();
    newest.expect("no meridian: `tests/run --build meridian`, or name it in MERIDIAN_BIN").1
}

/// Cargo's target directory, on the same file system as the checkout.
///
/// # Panics
///
/// When the running binary is not in one.
#[must_use]
pub fn target() -> PathBuf {
    let exe = std::env::current_exe().expect("path of the running program");
    let target = exe.ancestors().find(|folder| folder.join("CACHEDIR.TAG").exists());
    target.expect("a program built by cargo").to_owned()
}

/// An empty folder for the data and logs of `name`. It is kept until another process requests the same name. While this
/// process runs, further requests get a folder with a numeric suffix.
///
/// # Panics
///
/// When it cannot be created.
#[must_use]
pub fn scratch(name: &str) -> PathBuf {
    static LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());
    let exe = std::env::current_exe().expect("path of the running program");
    let binary = exe.file_stem().expect("a file name").to_string_lossy();
    let binary = binary.split('-').next().expect("at least one part");
    let parent = target().join("tmp").join(binary);
    fs::create_dir_all(&parent).unwrap_or_else(|error| panic!("create {}: {error}", parent.display()));
    let mut names = iter::once(name.to_owned()).chain((2..).map(|number| format!("{name}-{number}")));
    let free = names.find_map(|name| {
        let lock = File::create(parent.join(format!("{name}.lock"))).expect("create a lock");
        lock.try_lock().is_ok().then(|| (parent.join(name), lock))
    });
    let (folder, lock) = free.expect("numbers do not end");
    LOCKS.lock().expect("nobody panics with it").push(lock);
    if folder.exists() {
        fs::remove_dir_all(&folder).unwrap_or_else(|error| panic!("empty {}: {error}", folder.display()));
    }
    fs::create_dir_all(&folder).unwrap_or_else(|error| panic!("create {}: {error}", folder.display()));
    folder
}

/// Environment variables that shift a process's clock forward by `days`.
#[must_use]
pub fn later(days: u32) -> [(&'static str, String); 2] {
    clock_shifted_by(i64::from(days) * 86_400)
}

/// Environment variables that shift a process's clock by some seconds. A negative number shifts it back.
#[must_use]
pub fn clock_shifted_by(seconds: i64) -> [(&'static str, String); 2] {
    [("LD_PRELOAD", library("clock")), ("CLOCK_SHIFTED_BY", seconds.to_string())]
}

/// The path of a library that tests preload into a server: the package `clock` or `powercut`.
///
/// # Panics
///
/// When `tests/run` has not named it.
#[must_use]
pub fn library(package: &str) -> String {
    let variable = format!("TESTS_{}_LIBRARY", package.to_uppercase());
    std::env::var(&variable).unwrap_or_else(|_| panic!("cannot run: needs {variable}, which tests/run sets"))
}
