//! Runs the points of a sweep. Each run is a `meridian test` of its own, with its own clusters.

use std::{
    cell::Cell,
    env,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::Stdio,
    thread,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use os::Signals;
use replicator_types::command_line::shell_word;
use reports::{
    text::plural,
    time::{format_duration, format_option},
};
use rustix::process::{Pid, Signal, kill_process};
use scenario::Scenario;
use scenario_runner::{
    Outcome,
    options::Sweep,
    sweep::{Evidence, Point, SweepReport, Trial, Verdict},
};
use serde::Deserialize;
use tokio::{
    process::Command,
    select,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{group::Group, local::TemporaryFolder};

/// A sweep that has not begun.
pub struct Sweeper<'a> {
    /// The deployment and the expectations.
    pub base: &'a Scenario,
    /// The user's program, and then its arguments.
    pub command: &'a [OsString],
    /// The options of the command line.
    pub options: &'a Sweep,
    /// When the command is killed, at the latest.
    pub timeout: Duration,
    /// The folder for the files of the runs that do not pass.
    pub results: &'a Path,
    /// Shows a line of progress.
    pub show: fn(&str),
}

/// What the runs of a sweep share.
struct Runs<'a> {
    sweeper: &'a Sweeper<'a>,
    folder: TemporaryFolder,
    /// Why the sweep ends early.
    stop: watch::Sender<Option<String>>,
}

/// What `meridian test --json` writes.
#[derive(Deserialize)]
struct Written {
    runs: [Outcome; 1],
}

impl Sweeper<'_> {
    /// Runs the command without a fault, and then at each point, until the budget is spent or a signal arrives.
    ///
    /// # Errors
    ///
    /// A folder cannot be created.
    pub async fn run(&self) -> Result<SweepReport, String> {
        let (mut signals, had_results) = (Signals::listen(), self.results.exists());
        let runs = Runs { sweeper: self, folder: TemporaryFolder::create()?, stop: watch::Sender::default() };
        fs::create_dir_all(self.results)
            .map_err(|error| format!("cannot create {}: {error}", self.results.display()))?;
        let mut sweep = Box::pin(runs.sweep());
        let report = select! {
            report = &mut sweep => Ok(report),
            () = sleep(self.options.budget) => Err(format!("the --budget of {} is spent", format_option(self.options.budget))),
            () = signals.stop_requested() => Err("the sweep was interrupted".into()),
        };
        let report = match report {
            Ok(report) => report,
            Err(reason) => {
                runs.stop.send_replace(Some(reason));
                sweep.await
            }
        };
        if !had_results {
            // Only an empty folder can be removed.
            _ = fs::remove_dir(self.results);
        }
        Ok(report)
    }
}

impl Runs<'_> {
    async fn sweep(&self) -> SweepReport {
        let (Sweeper { base, command, options, timeout, show, .. }, began) = (self.sweeper, Instant::now());
        show("Running the command without a fault, to find the points.");
        let (baseline, outcome) = self.try_point(0, None, None, *timeout).await;
        let has_passed = baseline.verdict == Verdict::Passed;
        let points = if has_passed { Point::all(&base.deployment, &outcome) } else { Vec::new() };
        let jobs = options.jobs.or(thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get);
        if !points.is_empty() {
            let (took, found) = (format_duration(began.elapsed()), plural(points.len(), "point"));
            show(&format!("It passed in {took}. Losing a region at {found}, {} at a time.", jobs.min(points.len())));
        }
        // A command that hangs is a finding, and must not use up the budget.
        let limit = Duration::from_secs(SLOWDOWN * began.elapsed().as_secs()) + options.outage + RECOVERY;
        let (done, all, outcome) = (&Cell::new(0), points.len(), &outcome);
        let trials = (1..).zip(&points).map(|(number, point)| async move {
            let (trial, _) = self.try_point(number, Some(point), Some(outcome), limit.min(*timeout)).await;
            done.set(done.get() + 1);
            if self.stop.borrow().is_none() {
                show(&format!("[{}/{all}] {:<8}  {}", done.get(), trial.verdict, trial.point));
            }
            (number, trial)
        });
        let mut trials: Vec<_> = stream::iter(trials).buffer_unordered(jobs).collect().await;
        trials.sort_by_key(|(number, _)| *number);
        let command = Vec::from_iter(command.iter().map(|word| shell_word(&word.to_string_lossy()))).join(" ");
        SweepReport::new(command, (baseline, outcome), trials.into_iter().map(|(_, it)| it).collect(), began.elapsed())
    }

    /// Without a `baseline`, the run is its own.
    async fn try_point(
        &self,
        number: usize,
        point: Option<&Point>,
        baseline: Option<&Outcome>,
        limit: Duration,
    ) -> (Trial, Outcome) {
        if let Some(reason) = self.stop.borrow().clone() {
            return (Trial::untested(point, reason, Duration::ZERO), Outcome::default());
        }
        let Sweeper { base, options, results, .. } = self.sweeper;
        let scenario = point.map_or_else(|| (*base).clone(), |it| it.scenario(base, options.outage));
        let (files, began) = (Files(results.join(stem(number, point))), Instant::now());
        // An earlier sweep may have left them.
        files.remove();
        let ran = self.run(number, &scenario, &files, limit).await;
        let mut trial = match &ran {
            Ok(outcome) => Trial::judge(point, outcome, baseline.unwrap_or(outcome), began.elapsed()),
            Err(reason) => Trial::untested(point, reason.clone(), began.elapsed()),
        };
        if trial.verdict == Verdict::Passed {
            files.remove();
        } else {
            trial.evidence = Some(files.evidence());
        }
        (trial, ran.unwrap_or_default())
    }

    async fn run(&self, number: usize, scenario: &Scenario, files: &Files, limit: Duration) -> Result<Outcome, String> {
        let json = self.folder.0.join(format!("{number}.json"));
        let ran = async {
            fs::write(files.path("yaml"), scenario.to_string())?;
            let (output, mut command) = (File::create(files.path("txt"))?, Command::new(env::current_exe()?));
            // A path after `./` cannot be taken for an option.
            let plain = |path: &Path| {
                if path.as_os_str().as_encoded_bytes().starts_with(b"-") {
                    Path::new(".").join(path)
                } else {
                    path.into()
                }
            };
            command.arg("test").arg(plain(&files.path("yaml"))).arg("--results").arg(plain(self.sweeper.results));
            command
                .arg("--json")
                .arg(&json)
                .args(["--timeout", &format_option(limit), "--"])
                .args(self.sweeper.command);
            command.env("MERIDIAN_SWEEP_RUN", number.to_string());
            self.wait(command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output)).await
        };
        let ended = ran.await.map_err(|error| format!("cannot run {}: {error}", files.path("yaml").display()))?;
        ended.map_or(Ok(()), Err)?;
        let written = fs::read(&json).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        written.map(|Written { runs: [outcome] }| outcome).ok_or_else(|| {
            format!("the run has left no result: {}", files.last_lines().lines().last().unwrap_or("it was killed"))
        })
    }

    /// Runs a process to its end. Returns the reason if the sweep has stopped it.
    async fn wait(&self, command: &mut Command) -> io::Result<Option<String>> {
        let (mut group, mut stop) = (Group::new()?, self.stop.subscribe());
        let mut child = group.spawn(command)?;
        let is_stopped = select! {
            ended = child.wait() => ended.map(|_| false)?,
            _ = stop.wait_for(Option::is_some) => true,
        };
        if let Some(process) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // SIGTERM lets the process delete its databases.
            _ = kill_process(process, Signal::TERM);
            _ = timeout(CLEANUP_TIMEOUT, child.wait()).await;
        }
        group.kill().await;
        Ok(self.stop.borrow().clone().filter(|_| is_stopped))
    }
}

/// The files of one run: their path, without an extension.
struct Files(PathBuf);

impl Files {
    fn path(&self, extension: &str) -> PathBuf {
        self.0.with_extension(extension)
    }

    fn remove(&self) {
        ["yaml", "txt", "html", "log"].into_iter().for_each(|extension| _ = fs::remove_file(self.path(extension)));
    }

    fn evidence(&self) -> Evidence {
        let [scenario, output, timeline] = ["yaml", "txt", "html"].map(|it| self.path(it).display().to_string());
        let timeline = self.path("html").exists().then_some(timeline);
        Evidence { scenario, output, timeline, last_lines: self.last_lines() }
    }

    fn last_lines(&self) -> String {
        let mut bytes = Vec::new();
        _ = File::open(self.path("txt")).and_then(|mut file| {
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(OUTPUT_BYTES)))?;
            file.take(OUTPUT_BYTES).read_to_end(&mut bytes)
        });
        String::from_utf8_lossy(&bytes).into()
    }
}

/// For example: `sweep-01-after-activity-charge`. The application chooses the names, so few characters are let through.
fn stem(number: usize, point: Option<&Point>) -> String {
    let words = point.map_or("without a fault".into(), Point::to_string);
    let safe = words.chars().take(MAX_NAME).map(|it| if it.is_ascii_alphanumeric() || it == '_' { it } else { '-' });
    format!("sweep-{number:02}-{}", String::from_iter(safe))
}

/// How many times slower than without a fault the command may be, since several runs share the machine.
const SLOWDOWN: u64 = 5;
/// Time for the timeouts of lost tasks.
const RECOVERY: Duration = Duration::from_secs(60);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
const OUTPUT_BYTES: u64 = 8 << 10;
const MAX_NAME: usize = 80;
