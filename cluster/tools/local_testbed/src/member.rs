//! What the parent tells a member's process, in two files: its configuration, and the faults that it applies by itself.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use scenario::{Deployment, Faults, Scenario};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::watch;

use crate::sockets::Sockets;

/// The hidden command of this program that runs a member. Its argument is the file with the [`Spec`].
pub const COMMAND: &str = "testbed-member";

/// The configuration of a member.
#[derive(Deserialize, Serialize)]
pub struct Spec {
    /// Its name.
    pub name: String,
    /// Its SQLite file.
    pub database: PathBuf,
    /// Where each member listens.
    pub sockets: BTreeMap<String, Sockets>,
    /// What it dials in place of each other member.
    pub proxies: BTreeMap<String, SocketAddr>,
    /// As in a scenario file.
    pub(crate) deployment: String,
    /// The file with its [`OwnFaults`]. They outlast a restart there.
    pub(crate) faults: PathBuf,
}

/// The faults inside a process.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct OwnFaults {
    pub(crate) write_delay: Duration,
    pub(crate) is_full: bool,
    /// How far its wall clock is ahead, in nanoseconds.
    pub skew: i64,
}

/// The current [`OwnFaults`] of this process.
#[derive(Clone, Debug)]
pub struct Injected(watch::Receiver<OwnFaults>);

impl Spec {
    /// Reads the file.
    ///
    /// # Errors
    ///
    /// It is not one that the parent has written.
    pub fn load(file: &Path) -> Result<(Self, Deployment), String> {
        let spec: Self = read(file)?;
        let scenario = Scenario::parse(&spec.deployment, file).map_err(|problems| problems[0].to_string())?;
        Ok((spec, scenario.deployment))
    }

    /// Reads the faults again after each line on standard input, and confirms that with a line on standard output. Ends the
    /// process when the parent has gone.
    #[must_use]
    pub fn follow_parent(&self) -> Injected {
        let (file, (sender, receiver)) = (self.faults.clone(), watch::channel(read(&self.faults).unwrap_or_default()));
        thread::spawn(move || {
            for _ in io::stdin().lines().map_while(Result::ok) {
                sender.send_replace(read(&file).unwrap_or_default());
                _ = writeln!(io::stdout());
            }
            std::process::exit(0)
        });
        Injected(receiver)
    }
}

impl OwnFaults {
    pub(crate) fn of(faults: &Faults, member: &str) -> Self {
        Self { write_delay: faults.write_delay(member), is_full: faults.is_full(member), skew: faults.skew(member) }
    }
}

impl Injected {
    /// The faults in effect.
    #[must_use]
    pub fn get(&self) -> OwnFaults {
        *self.0.borrow()
    }
}

fn read<T: DeserializeOwned>(file: &Path) -> Result<T, String> {
    let value = fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    value.map_err(|error| format!("cannot read {}: {error}", file.display()))
}
