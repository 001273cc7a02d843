//! Child processes that do not outlive this process, even if it is killed or they are frozen.

use std::{io, process::Stdio};

use tokio::process::{Child, Command};

/// A process group. Its leader is a shell that kills the group when its standard input closes, which it does on drop too.
pub(crate) struct Group(Child);

impl Group {
    pub(crate) fn new() -> io::Result<Self> {
        let mut leader = Command::new("/bin/sh");
        leader.args(["-c", "trap '' HUP INT TERM; read _; kill -KILL 0"]).process_group(0);
        leader.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Self)
    }

    pub(crate) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let leader = self.0.id().ok_or_else(|| io::Error::other("the processes have been stopped"))?;
        command.process_group(leader.cast_signed()).spawn()
    }

    /// Kills all its processes.
    pub(crate) async fn kill(&mut self) {
        drop(self.0.stdin.take());
        _ = self.0.wait().await;
    }
}
