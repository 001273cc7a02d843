//! The process of one member, as its parent controls it.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use scenario::Faults;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    time::timeout,
};

use crate::{
    group::Group,
    member::{COMMAND, OwnFaults, Spec},
};

pub(crate) struct Process {
    pub(crate) spec: Spec,
    command: Command,
    /// `None` if it logs to the parent's standard error.
    log: Option<PathBuf>,
    child: Option<Child>,
    /// The faults that its file has.
    own_faults: OwnFaults,
}

impl Process {
    /// Writes its files into `folder`, and starts nothing.
    pub(crate) fn prepare(spec: Spec, folder: &Path, options: &[String], shares_log: bool) -> io::Result<Self> {
        let (file, log) = (
            folder.join(format!("{}.json", spec.name)),
            (!shares_log).then(|| folder.join(format!("{}.log", spec.name))),
        );
        fs::write(&file, serde_json::to_vec(&spec)?)?;
        let mut command = Command::new(env::current_exe()?);
        command.arg(COMMAND).arg(file).args(options).stdin(Stdio::piped()).stdout(Stdio::piped());
        if let Some(log) = &log {
            command.stderr(fs::File::create(log)?);
        }
        Ok(Self { spec, command, log, child: None, own_faults: OwnFaults::default() })
    }

    /// Kills, starts, suspends or resumes it, and tells it its own faults.
    pub(crate) async fn apply(&mut self, faults: &Faults, group: &Group) -> io::Result<()> {
        let (is_frozen, own) = (faults.is_frozen(&self.spec.name, 0), OwnFaults::of(faults, &self.spec.name));
        // A server does not start on a full database, and its supervisor would keep trying.
        if faults.is_killed(&self.spec.name, 0) || self.child.is_none() && own.is_full {
            return self.kill().await;
        }
        let child = match &mut self.child {
            Some(child) => child,
            none => {
                self.own_faults = own;
                fs::write(&self.spec.faults, serde_json::to_vec(&own)?)?;
                none.insert(group.spawn(&mut self.command)?)
            }
        };
        let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let (Some(id), Some(input), Some(output)) = (id, &mut child.stdin, &mut child.stdout) else {
            return Err(io::Error::other("it has exited"));
        };
        kill_process(id, if is_frozen { Signal::STOP } else { Signal::CONT })?;
        if !is_frozen && std::mem::replace(&mut self.own_faults, own) != own {
            fs::write(&self.spec.faults, serde_json::to_vec(&own)?)?;
            input.write_all(b"\n").await?;
            timeout(CONFIRMATION_TIMEOUT, output.read_u8()).await??;
        }
        Ok(())
    }

    pub(crate) async fn kill(&mut self) -> io::Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child.kill().await
    }

    /// Says so if it has ended by itself, unless a full database is the reason.
    pub(crate) fn unexpected_exit(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        (!self.own_faults.is_full).then(|| {
            format!("{} has ended with {status}. {}", self.spec.name, self.log().lines().last().unwrap_or_default())
        })
    }

    pub(crate) fn log(&self) -> String {
        self.log.as_ref().and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default()
    }
}

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
