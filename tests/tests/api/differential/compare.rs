//! Runs a script on both servers and compares the results.

use std::{
    collections::BTreeSet,
    fmt::Write,
    fs,
    panic::{self, AssertUnwindSafe},
    path::PathBuf,
    sync::{LazyLock, Mutex},
};

use serde_json::Value;
use tests::{dev::arrangement, provision, raw::Refusal, relay::Arrangement, server::Server};

use super::{
    known, normal,
    side::{Side, Step},
};

/// The maximum displayed length of a line: some scripts send megabytes.
const WIDTH: usize = 300;

/// The servers, started by the first script that needs them.
static SERVERS: LazyLock<Servers> = LazyLock::new(|| Servers {
    both: [Server::under_test("under-test"), Server::temporal("temporal", &[])],
    settings: Vec::new(),
    prepare: |_| {},
});

/// Meridian and the real server, and the settings needed to start another real server like it.
pub(crate) struct Servers {
    both: [Server; 2],
    settings: Vec<(&'static str, String)>,
    prepare: fn(&Server),
}

impl Servers {
    /// Starts both servers with these dynamic settings. `prepare` runs on each before its first script.
    pub(crate) fn start(name: &str, settings: &[(&'static str, impl ToString)], prepare: fn(&Server)) -> Self {
        let settings: Vec<_> = settings.iter().map(|(key, value)| (*key, value.to_string())).collect();
        let both = Server::both_with_settings(name, &settings);
        both.iter().for_each(prepare);
        Self { both, settings, prepare }
    }

    /// Meridian's address, and that of the real server.
    pub(crate) fn addresses(&self) -> [&str; 2] {
        self.both.each_ref().map(|server| server.address(0))
    }

    fn two_clusters(&self, script: &str, arrangement: Arrangement) -> Server {
        let server = Server::relayed(&format!("clusters for {script}"), arrangement, &self.settings);
        (self.prepare)(&server);
        server
    }

    fn another_temporal(&self, script: &str) -> Server {
        let server = Server::temporal_with_settings(&format!("temporal for {script}"), &self.settings);
        (self.prepare)(&server);
        server
    }
}

/// The names of the scripts so far. They must be unique, because they name queues and workflows.
static SCRIPTS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Runs the script on both servers and compares all its steps.
///
/// On a busy machine the real server can be too slow for a script's timeouts. So if the script fails there, or the
/// results differ, the script is retried once on a new real server. It is never retried on Meridian.
///
/// # Panics
///
/// When a step differs and is not a known difference, or is a known difference and does not differ.
#[track_caller]
pub(crate) fn compare(script: &str, run: impl AsyncFn(&mut Side)) {
    compare_on(&SERVERS, script, run);
}

/// Like [`compare`], on the given servers.
#[track_caller]
pub(crate) fn compare_on(servers: &Servers, script: &str, run: impl AsyncFn(&mut Side)) {
    assert!(SCRIPTS.lock().expect("no panic here").insert(script.to_owned()), "two scripts are called {script}");
    let [meridian, temporal] = &servers.both;
    // A started task of one script would keep the namespace of all scripts from moving.
    let own = arrangement().map(|arrangement| servers.two_clusters(script, arrangement));
    let ours = run_script(own.as_ref().unwrap_or(meridian), script, &run);
    drop(own);
    let theirs = panic::catch_unwind(AssertUnwindSafe(|| run_script(temporal, script, &run))).ok();
    let theirs = theirs.filter(|theirs| differences(script, &ours, theirs).is_empty());
    let theirs = theirs.unwrap_or_else(|| run_script(&servers.another_temporal(script), script, &run));
    assert_same(script, &ours, &theirs);
}

fn run_script(server: &Server, script: &str, run: &impl AsyncFn(&mut Side)) -> Vec<Step> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut side = Side::connect(server.address(0), script).await;
        run(&mut side).await;
        normal::steps(side.seen)
    })
}

#[track_caller]
fn assert_same(script: &str, ours: &[Step], theirs: &[Step]) {
    write_transcript(&format!("{script}.ours"), ours);
    write_transcript(&format!("{script}.theirs"), theirs);
    let differences = differences(script, ours, theirs);
    assert!(differences.is_empty(), "{script}: Meridian (-) and Temporal (+) differ\n{differences}");
}

/// Saves a transcript, as a reference for the real server's behavior.
fn write_transcript(name: &str, steps: &[Step]) {
    static TRANSCRIPTS: LazyLock<PathBuf> = LazyLock::new(|| provision::scratch("transcripts"));
    let step = |step: &Step| format!("## {}\n{}\n\n", step.name, lines(&step.outcome).join("\n"));
    let text: String = steps.iter().map(step).collect();
    fs::write(TRANSCRIPTS.join(name), text).expect("write a transcript");
}

fn differences(script: &str, ours: &[Step], theirs: &[Step]) -> String {
    let mut text = String::new();
    for (ours, theirs) in ours.iter().zip(theirs) {
        if ours.name != theirs.name {
            return format!("{text}  the sides took different ways: - {}, + {}\n", ours.name, theirs.name);
        }
        let same = same(&ours.outcome, &theirs.outcome);
        match (same, known::reason(script, &ours.name)) {
            (true, None) | (false, Some(_)) => {}
            (false, None) => {
                let _ = writeln!(text, "  {}:\n{}", ours.name, diff(&lines(&ours.outcome), &lines(&theirs.outcome)));
            }
            // With two clusters, fewer fields are compared.
            (true, Some(_)) if arrangement().is_some() => {}
            (true, Some(reason)) => {
                let _ = writeln!(text, "  {}: is equal, so delete it from known.rs ({reason})", ours.name);
            }
        }
    }
    if ours.len() != theirs.len() {
        let _ = writeln!(text, "  the sides took different ways: - {} steps, + {}", ours.len(), theirs.len());
    }
    text
}

/// Whether both are equal responses, or errors with equal code and details. Error messages may differ.
fn same(ours: &Result<Value, Refusal>, theirs: &Result<Value, Refusal>) -> bool {
    match (ours, theirs) {
        (Ok(ours), Ok(theirs)) => ours == theirs,
        (Err(ours), Err(theirs)) => (ours.code, &ours.details) == (theirs.code, &theirs.details),
        _ => false,
    }
}

fn lines(outcome: &Result<Value, Refusal>) -> Vec<String> {
    let text = match outcome {
        Ok(value) => serde_json::to_string_pretty(value).expect("JSON prints"),
        Err(refusal) => refusal.to_string(),
    };
    text.lines().map(|line| line.chars().take(WIDTH).collect()).collect()
}

/// The lines that differ, with some context.
fn diff(ours: &[String], theirs: &[String]) -> String {
    const AROUND: usize = 3;
    let lengths = common_lengths(ours, theirs);
    let (mut i, mut j, mut all) = (0, 0, Vec::new());
    while i < ours.len() || j < theirs.len() {
        if i < ours.len() && j < theirs.len() && ours[i] == theirs[j] {
            all.push((' ', &ours[i]));
            (i, j) = (i + 1, j + 1);
        } else if j == theirs.len() || (i < ours.len() && lengths[i][j + 1] <= lengths[i + 1][j]) {
            all.push(('-', &ours[i]));
            i += 1;
        } else {
            all.push(('+', &theirs[j]));
            j += 1;
        }
    }
    let near = |index: usize| {
        let window = index.saturating_sub(AROUND)..(index + AROUND + 1).min(all.len());
        all[window].iter().any(|(mark, _)| *mark != ' ')
    };
    let shown = all.iter().enumerate().filter(|(index, _)| near(*index));
    shown.map(|(_, (mark, line))| format!("    {mark} {line}\n")).collect()
}

/// Length of the longest common subsequence of what follows each pair of positions.
fn common_lengths(ours: &[String], theirs: &[String]) -> Vec<Vec<usize>> {
    let mut lengths = vec![vec![0; theirs.len() + 1]; ours.len() + 1];
    for i in (0..ours.len()).rev() {
        for j in (0..theirs.len()).rev() {
            lengths[i][j] =
                if ours[i] == theirs[j] { lengths[i + 1][j + 1] + 1 } else { lengths[i + 1][j].max(lengths[i][j + 1]) };
        }
    }
    lengths
}
