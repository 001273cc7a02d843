//! A process that ends when the test does, however the test ends.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
};

use crate::wait;

/// A running process, with its output in a log.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Kills `child` when its own input closes, which happens even if this process is killed.
    watchdog: Child,
    log: PathBuf,
}

impl Process {
    /// Start `command` with standard error, and standard output unless it is `piped`, going to `log`.
    ///
    /// # Panics
    ///
    /// When it cannot be started.
    #[must_use]
    pub fn start(mut command: Command, log: &Path, piped: bool) -> Self {
        let file = File::options().create(true).append(true).open(log).expect("open the log");
        command.stderr(file.try_clone().expect("share the log"));
        if piped {
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
        } else {
            command.stdin(Stdio::null()).stdout(file);
        }
        let child = command.spawn().unwrap_or_else(|error| panic!("start {command:?}: {error}"));
        let watchdog = Command::new("sh")
            .args(["-c", r#"read -r _; kill -9 "$0""#, &child.id().to_string()])
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("start a watchdog");
        Self { child, watchdog, log: log.to_owned() }
    }

    /// Takes the pipes of a process started `piped`. Closing the input makes the process exit.
    ///
    /// # Panics
    ///
    /// When the process is not piped, or the pipes were already taken.
    pub fn pipes(&mut self) -> (std::process::ChildStdin, std::process::ChildStdout) {
        (self.child.stdin.take().expect("piped"), self.child.stdout.take().expect("piped"))
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("look at a child")
    }

    /// `kill -9`. The process is gone when this returns.
    pub fn kill(&mut self) {
        // Kill the watchdog first: the process id must not be reusable while the watchdog could still signal it.
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Panics
    ///
    /// When it does not exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal("-TERM");
        wait::until("the process to end", || self.ended().ok_or("it runs"))
    }

    /// Sends a signal, given as an option of `kill`.
    ///
    /// # Panics
    ///
    /// When it cannot be sent.
    pub fn signal(&self, signal: &str) {
        let sent = Command::new("sh").args(["-c", &format!("kill {signal} {}", self.id())]).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill {signal} {}", self.id());
    }

    /// The last lines of the log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<_> = text.lines().collect();
        format!("... {}:\n{}", self.log.display(), lines[lines.len().saturating_sub(30)..].join("\n"))
    }
}

impl Drop for Process {
    #[allow(clippy::print_stderr, reason = "the log of a failed test belongs to its output")]
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
    }
}
