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
    program: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
    patience: Duration,
}

/// The result of one run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Trial {
    /// How it ended.
    pub end: End,
    /// The mutants whose code was reached, whether or not they were enabled.
    pub reached: BTreeSet<u32>,
    /// The standard output.
    pub printed: String,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// It detected nothing.
    Well,
    /// It reported a failure.
    Complains,
    /// It crashed.
    Crashes,
    /// It was killed after the timeout.
    NeverEnds,
}

impl Trials {
    /// A binary with its arguments. Its files are in `folder`. It is killed after `patience`.
    ///
    /// # Errors
    ///
    /// When the folder cannot be created.
    pub fn new(program: &Path, arguments: Vec<String>, folder: &Path, patience: Duration) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)?;
        Ok(Self { program: program.to_owned(), arguments, folder: folder.to_owned(), patience })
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
            .args(["-c", &format!("ulimit -v {MOST_KIB}; exec \"$0\" \"$@\"")])
            .arg(&self.program)
            .args(&self.arguments)
            // Tests record their failures in files beside the sources. Those of the repository must not change.
            .current_dir(&self.folder)
            .env(crate::CHOSEN, mutant.to_string())
            .env(crate::REACHED, &reached)
            .stdin(Stdio::null())
            .stdout(File::create(&printed)?)
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        let begin = Instant::now();
        let end = loop {
            match child.try_wait()? {
                Some(status) => break end(status),
                None if self.patience < begin.elapsed() => {
                    child.kill()?;
                    child.wait()?;
                    break End::NeverEnds;
                }
                None => thread::sleep(EVERY),
            }
        };
        let text = fs::read(&printed)?;
        let reached = fs::read_to_string(reached).unwrap_or_default().split_whitespace().flat_map(str::parse).collect();
        Ok(Trial { end, reached, printed: String::from_utf8_lossy(&text).into_owned() })
    }
}

fn end(status: ExitStatus) -> End {
    match status.code() {
        Some(0) => End::Well,
        Some(1 | 101) => End::Complains,
        _ => End::Crashes,
    }
}

/// Memory limit of one run, in KiB.
const MOST_KIB: u64 = 8 << 20;

/// How often to poll whether a run has ended.
const EVERY: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_that_notice_something() {
        let folder = tempfile::tempdir().expect("a folder");
        let check = |script: &str, end: End| {
            let arguments = ["-c", script].map(str::to_owned).to_vec();
            let patience = Duration::from_millis(500);
            let trials = Trials::new(Path::new("/bin/sh"), arguments, folder.path(), patience).expect("a folder");
            let trial = trials.run(7).expect("sh");
            assert_eq!(trial.end, end, "{script}");
            trial
        };
        check("touch here", End::Well);
        assert!(folder.path().join("here").exists(), "it runs in the folder of its files");
        let trial = check("echo $MERIDIAN_MUTANT; echo 3 7 >$MERIDIAN_MUTANT_REACHED", End::Well);
        assert_eq!((trial.printed.trim(), trial.reached), ("7", [3, 7].into()));
        assert!(check("exit 1", End::Complains).reached.is_empty());
        check("kill -9 $$", End::Crashes);
        check("sleep 30", End::NeverEnds);
    }
}
