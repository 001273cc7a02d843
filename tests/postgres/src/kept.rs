//! A server supervised by a keeper: a small shell script that reads one command per line and exits when its standard
//! input closes. No server outlives its test process, however that process ends.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering},
    },
};

/// A server process with its own folder.
#[derive(Debug)]
pub struct Kept {
    folder: PathBuf,
    keeper: Mutex<Keeper>,
}

#[derive(Debug)]
struct Keeper {
    child: Child,
    /// The keeper's command pipe; `None` once closed to make it exit.
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Kept {
    /// Runs a keeper as `script FOLDER PROGRAMS USER SETTING...` and has it start the server.
    ///
    /// # Panics
    ///
    /// If the server does not start.
    #[must_use]
    pub fn start(script: &str, folder: PathBuf, bin_dir: &Path, user: Option<&str>, settings: &[&str]) -> Self {
        let mut command = Command::new("sh");
        command.arg("-c").arg(script).arg("keeper").args([&folder, bin_dir]).arg(user.unwrap_or_default());
        command.args(settings).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("start sh");
        let (input, output) = (child.stdin.take(), child.stdout.take().expect("piped"));
        let kept = Self { folder, keeper: Mutex::new(Keeper { child, input, output: BufReader::new(output) }) };
        kept.send_command("start");
        kept
    }

    /// The folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Sends the keeper a command and waits for it to complete.
    ///
    /// # Panics
    ///
    /// If the command fails.
    pub fn send_command(&self, command: &str) {
        let mut keeper = self.keeper.lock().expect("a test that failed is over");
        let input = keeper.input.as_mut().expect("not ended");
        input.write_all(format!("{command}\n").as_bytes()).expect("the keeper lives");
        let mut response = String::new();
        keeper.output.read_line(&mut response).expect("the keeper answers");
        assert_eq!(response.trim(), "done", "{command}: see {}", self.folder.join("log").display());
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        let keeper = self.keeper.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner);
        keeper.input = None;
        let _ = keeper.child.wait();
    }
}

/// If this process is root, returns the user for a server that refuses to run as root: the first of `users` that
/// exists, or `nobody`.
#[must_use]
pub fn other_user(users: &[&'static str]) -> Option<&'static str> {
    let id = Command::new("id").arg("-u").output().expect("run id");
    if id.stdout != b"0\n" {
        return None;
    }
    let known = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let exists = |name: &str| known.lines().any(|line| line.split(':').next() == Some(name));
    Some(users.iter().copied().find(|name| exists(name)).unwrap_or("nobody"))
}

/// Creates a folder that the server's user can use. It is in the build folder or, if that is inaccessible or too deep
/// for a socket path, in the system's temporary folder.
///
/// # Panics
///
/// If neither can be used.
#[must_use]
pub fn folder(kind: &str, user: Option<&str>) -> PathBuf {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let name = format!("{kind}-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let build = std::env::current_exe().ok().and_then(|binary| {
        let target = binary.ancestors().find(|folder| folder.join("CACHEDIR.TAG").exists())?;
        Some(target.join("tmp"))
    });
    for parent in build.into_iter().chain([std::env::temp_dir()]) {
        let folder = parent.join(&name);
        if folder.as_os_str().len() > MAX_FOLDER_PATH_LEN || fs::create_dir_all(&folder).is_err() {
            continue;
        }
        let Some(user) = user else { return folder };
        let given = Command::new("chown").arg(user).arg(&folder).status().is_ok_and(|status| status.success());
        let mut reached = Command::new("setpriv");
        reached.arg(format!("--reuid={user}")).args(["--clear-groups", "test", "-w"]).arg(&folder);
        if given && reached.status().is_ok_and(|status| status.success()) {
            return folder;
        }
        let _ = fs::remove_dir(&folder);
    }
    panic!("no folder for {kind}: neither the build's folder nor the system's temporary one can be used");
}

/// A socket path has at most 107 bytes.
const MAX_FOLDER_PATH_LEN: usize = 80;
