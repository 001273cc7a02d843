//! The audit log: a file with one line of JSON for each action that a caller performed or was denied.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use config::Problem;
use frontend::{Audit, Deed};
use replicator::time::Timestamp;
use serde::Serialize;
use tracing::error;

/// The file.
pub(crate) struct AuditLog {
    path: PathBuf,
    has_all: bool,
    open: Mutex<Open>,
}

struct Open {
    file: File,
    /// When the file was last checked for rotation.
    looked: Timestamp,
    /// Whether the last line could not be written.
    is_failing: bool,
}

/// A line.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    subject: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    certificate: &'a [String],
    address: Option<String>,
    method: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<&'a str>,
    allowed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

impl AuditLog {
    /// Opens the configured file for appending.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub(crate) fn open(config: &config::Audit) -> Result<Self, Problem> {
        let problem = |error| Problem::new("global.audit.file", format!("{}: {error}", config.file.display()));
        let open = Open { file: append(&config.file).map_err(problem)?, looked: Timestamp::ZERO, is_failing: false };
        Ok(Self { path: config.file.clone(), has_all: config.has_all, open: Mutex::new(open) })
    }
}

impl Audit for AuditLog {
    fn has_all(&self) -> bool {
        self.has_all
    }

    /// Writes synchronously, so that the record is with the operating system before the response and survives a process
    /// crash.
    fn note(&self, deed: &Deed<'_>) {
        let line = Line {
            time: prost_types::Timestamp::from(deed.time).to_string(),
            subject: deed.subject,
            certificate: &deed.origin.certificate,
            address: deed.origin.address.map(|address| address.to_string()),
            method: &deed.method,
            namespace: deed.namespace,
            workflow: deed.workflow.as_deref(),
            allowed: deed.refusal.is_none(),
            reason: deed.refusal.as_deref(),
        };
        let mut line = serde_json::to_vec(&line).expect("strings are serializable");
        line.push(b'\n');
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = open.follow(&self.path, deed.time).and_then(|()| open.file.write_all(&line));
        match outcome {
            Ok(()) => open.is_failing = false,
            Err(error) if !open.is_failing => {
                open.is_failing = true;
                error!(file = %self.path.display(), %error, "cannot write the audit log; records are being lost");
            }
            Err(_) => {}
        }
    }
}

impl Open {
    /// Opens a new file if log rotation has moved the current one away.
    fn follow(&mut self, path: &Path, now: Timestamp) -> io::Result<()> {
        if now.since(self.looked) < LOOK_EVERY {
            return Ok(());
        }
        self.looked = now;
        let ours = self.file.metadata()?;
        let is_ours = fs::metadata(path).is_ok_and(|there| (there.dev(), there.ino()) == (ours.dev(), ours.ino()));
        if !is_ours {
            self.file = append(path)?;
        }
        Ok(())
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

/// How often the file is checked for rotation.
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use frontend::Origin;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_line_for_each_deed_also_after_the_file_was_moved() {
        let folder = tempfile::tempdir().unwrap();
        let (file, moved) = (folder.path().join("audit.json"), folder.path().join("audit.json.1"));
        let log = AuditLog::open(&config::Audit { file: file.clone(), has_all: false }).unwrap();
        let origin = Origin {
            address: Some("10.0.0.7:4711".parse().unwrap()),
            certificate: ["ops.example".to_owned()].into(),
            is_peer: false,
        };
        let deed = Deed {
            time: Timestamp::from_millis(1_800_000_000_123),
            subject: "line\nbreak",
            origin: &origin,
            method: "a.B/StartWorkflowExecution".into(),
            namespace: Some("orders"),
            workflow: Some("w".into()),
            refusal: None,
        };
        log.note(&deed);
        fs::rename(&file, &moved).unwrap();
        let refused = Deed {
            time: deed.time + LOOK_EVERY,
            subject: "",
            origin: &Origin::default(),
            method: "a.B/SetDraining".into(),
            namespace: None,
            workflow: None,
            refusal: Some("the call has no token".into()),
        };
        log.note(&refused);
        let lines = |path: &Path| -> Vec<Value> {
            let text = fs::read_to_string(path).unwrap();
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
        };
        let first = json!({
            "time": "2027-01-15T08:00:00.123Z",
            "subject": "line\nbreak",
            "certificate": ["ops.example"],
            "address": "10.0.0.7:4711",
            "method": "a.B/StartWorkflowExecution",
            "namespace": "orders",
            "workflow": "w",
            "allowed": true,
        });
        assert_eq!(lines(&moved), [first]);
        let second = json!({
            "time": "2027-01-15T08:00:01.123Z",
            "subject": "",
            "address": null,
            "method": "a.B/SetDraining",
            "allowed": false,
            "reason": "the call has no token",
        });
        assert_eq!(lines(&file), [second]);
    }

    #[test]
    fn a_folder_that_does_not_exist() {
        let config = config::Audit { file: "/no/such/folder/audit.json".into(), has_all: false };
        let problem = AuditLog::open(&config).err().unwrap().to_string();
        assert!(problem.starts_with("global.audit.file: /no/such/folder/audit.json: "), "{problem}");
    }
}
