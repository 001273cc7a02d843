//! The audit log: a file with one line of JSON for each action that a caller performed or was denied.

use std::{
    fs,
    fs::{File, OpenOptions},
    io,
    io::Write as _,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use config::Problem;
use frontend::{Audit, AuditEntry};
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
    checked_at: Timestamp,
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
        let open =
            Open { file: append(&config.file).map_err(problem)?, checked_at: Timestamp::ZERO, is_failing: false };
        Ok(Self { path: config.file.clone(), has_all: config.logs_all_calls, open: Mutex::new(open) })
    }
}

impl Audit for AuditLog {
    fn logs_all_calls(&self) -> bool {
        self.has_all
    }

    /// Writes synchronously, so that the record is with the operating system before the response and survives a process
    /// crash.
    fn record(&self, record: &AuditEntry<'_>) {
        let line = Line {
            time: prost_types::Timestamp::from(record.time).to_string(),
            subject: record.subject,
            certificate: &record.origin.certificate,
            address: record.origin.address.map(|address| address.to_string()),
            method: &record.method,
            namespace: record.namespace,
            workflow: record.workflow.as_deref(),
            allowed: record.refusal.is_none(),
            reason: record.refusal.as_deref(),
        };
        let mut line = serde_json::to_vec(&line).expect("strings are serializable");
        line.push(b'\n');
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = open.reopen_if_rotated(&self.path, record.time).and_then(|()| open.file.write_all(&line));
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
    fn reopen_if_rotated(&mut self, path: &Path, now: Timestamp) -> io::Result<()> {
        if now.since(self.checked_at) < ROTATION_CHECK_INTERVAL {
            return Ok(());
        }
        self.checked_at = now;
        let ours = self.file.metadata()?;
        let is_ours =
            fs::metadata(path).is_ok_and(|current| (current.dev(), current.ino()) == (ours.dev(), ours.ino()));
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
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use frontend::Origin;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_record_is_a_line_also_after_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let (file, moved) = (folder.path().join("audit.json"), folder.path().join("audit.json.1"));
        let log = AuditLog::open(&config::Audit { file: file.clone(), logs_all_calls: false }).unwrap();
        let origin = Origin {
            address: Some("10.0.0.7:4711".parse().unwrap()),
            certificate: ["ops.example".to_owned()].into(),
            is_peer: false,
        };
        let record = AuditEntry {
            time: Timestamp::from_millis(1_800_000_000_123),
            subject: "line\nbreak",
            origin: &origin,
            method: "a.B/StartWorkflowExecution".into(),
            namespace: Some("orders"),
            workflow: Some("w".into()),
            refusal: None,
        };
        log.record(&record);
        fs::rename(&file, &moved).unwrap();
        let refused = AuditEntry {
            time: record.time + ROTATION_CHECK_INTERVAL,
            subject: "",
            origin: &Origin::default(),
            method: "a.B/SetDraining".into(),
            namespace: None,
            workflow: None,
            refusal: Some("the call has no token".into()),
        };
        log.record(&refused);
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
        let config = config::Audit { file: "/no/such/folder/audit.json".into(), logs_all_calls: false };
        let problem = AuditLog::open(&config).err().unwrap().to_string();
        assert!(problem.starts_with("global.audit.file: /no/such/folder/audit.json: "), "{problem}");
    }
}
