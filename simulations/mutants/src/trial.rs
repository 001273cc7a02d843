//! Runs a binary with one mutant enabled, and checks whether it detects the mutant.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context;

/// A command that may detect mutants.
#[derive(Clone, Debug)]
pub struct Trials {
    binary: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
    timeout: Duration,
}

/// The result of one run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Trial {
    /// How it ended.
    pub end: TrialOutcome,
    /// The mutants whose code was reached, whether or not they were enabled.
    pub reached: BTreeSet<u32>,
    /// The standard output.
    pub printed: String,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TrialOutcome {
    /// It detected nothing.
    Passed,
    /// It reported a failure.
    Failed,
    /// It crashed.
    Crashed,
    /// It was killed after the timeout.
    TimedOut,
}

impl Trials {
    /// A binary with its arguments. Its files are in `folder`. It is killed after `timeout`.
    ///
    /// # Errors
    ///
    /// When the folder cannot be created.
    pub fn new(binary: &Path, arguments: Vec<String>, folder: &Path, timeout: Duration) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)?;
        Ok(Self { binary: binary.to_owned(), arguments, folder: folder.to_owned(), timeout })
    }

    /// Runs the binary with a mutant; 0 means none.
    ///
    /// # Errors
    ///
    /// When it cannot be started.
    pub fn run(&self, mutant: u32) -> anyhow::Result<Trial> {
        let [reached, printed] = ["reached", "out"].map(|name| self.folder.join(format!("{mutant}.{name}")));
        let _ = fs::remove_file(&reached);
        let mut child = Command::new("sh")
            // A mutant may exhaust the machine's memory.
            .args(["-c", &format!("ulimit -v {MAX_MEMORY_KIB}; exec \"$0\" \"$@\"")])
            .arg(&self.binary)
            .args(&self.arguments)
            // Tests record their failures in files beside the sources. Those of the repository must not change.
            .current_dir(&self.folder)
            .env(crate::CHOSEN, mutant.to_string())
            .env(crate::REACHED, &reached)
            .stdin(Stdio::null())
            .stdout(File::create(&printed)?)
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot run {}", self.binary.display()))?;
        let begin = Instant::now();
        let end = loop {
            match child.try_wait()? {
                Some(status) => break end(status),
                None if self.timeout < begin.elapsed() => {
                    child.kill()?;
                    child.wait()?;
                    break TrialOutcome::TimedOut;
                }
                None => thread::sleep(POLL_INTERVAL),
            }
        };
        let text = fs::read(&printed)?;
        let reached = fs::read_to_string(reached).unwrap_or_default().split_whitespace().flat_map(str::parse).collect();
        Ok(Trial { end, reached, printed: String::from_utf8_lossy(&text).into_owned() })
    }
}

fn end(status: ExitStatus) -> TrialOutcome {
    match status.code() {
        Some(0) => TrialOutcome::Passed,
        Some(1 | 101) => TrialOutcome::Failed,
        _ => TrialOutcome::Crashed,
    }
}

/// Memory limit of one run, in KiB.
const MAX_MEMORY_KIB: u64 = 8 << 20;

/// How often to poll whether a run has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_of_trials() {
        let folder = tempfile::tempdir().expect("a folder");
        let check = |script: &str, end: TrialOutcome| {
            let arguments = ["-c", script].map(str::to_owned).to_vec();
            let timeout = Duration::from_millis(500);
            let trials = Trials::new(Path::new("/bin/sh"), arguments, folder.path(), timeout).expect("a folder");
            let trial = trials.run(7).expect("sh");
            assert_eq!(trial.end, end, "{script}");
            trial
        };
        check("touch here", TrialOutcome::Passed);
        assert!(folder.path().join("here").exists(), "it runs in the folder of its files");
        let trial = check("echo $MERIDIAN_MUTANT; echo 3 7 >$MERIDIAN_MUTANT_REACHED", TrialOutcome::Passed);
        assert_eq!((trial.printed.trim(), trial.reached), ("7", [3, 7].into()));
        assert!(check("exit 1", TrialOutcome::Failed).reached.is_empty());
        check("kill -9 $$", TrialOutcome::Crashed);
        check("sleep 30", TrialOutcome::TimedOut);
    }
}
