//! Options for using a database, for every kind of server.

use std::{fmt, time::Duration};

use super::Fence;

/// A database of a server, and how it is used. `C`: how its driver connects.
#[derive(Clone)]
pub struct Options<C> {
    pub(crate) connect: C,
    /// Its address for messages, without the password.
    shown: String,
    /// Connections of this process at most; one of them writes. At least 2.
    pub max_connections: u32,
    /// How old a connection becomes; `None`: as old as it can.
    pub max_lifetime: Option<Duration>,
    /// The time limit of a statement.
    pub statement_timeout: Duration,
    /// How long a writer may be silent before the server ends its session and releases its locks. A living writer sends
    /// something well before that.
    pub silence: Duration,
    /// Whether no other process may have the database open. Hosts that share shards do not ask for this.
    pub exclusive: bool,
    /// What happens when another server becomes the primary; `None`: the store goes on there.
    pub fence: Option<Fence>,
}

impl<C> Options<C> {
    /// A database of this name at a place, with default options.
    pub(crate) fn at(connect: C, database: &str, place: &str) -> Self {
        Self {
            connect,
            shown: format!("database {database} at {place}"),
            max_connections: MAX_CONNECTIONS,
            max_lifetime: None,
            statement_timeout: STATEMENT_TIMEOUT,
            silence: SILENCE,
            exclusive: false,
            fence: None,
        }
    }

    /// How long to wait for an answer. This is somewhat longer than the time limit of a statement, so that a working
    /// server reports itself that the time was up.
    pub(crate) fn patience(&self) -> Duration {
        self.statement_timeout + GRACE
    }

    /// How long a session may be silent within a transaction. This is somewhat shorter than others may wait for its
    /// locks. So if a machine disappears, those who wait for its locks get them.
    pub(crate) fn pause(&self) -> Duration {
        self.statement_timeout * 4 / 5
    }
}

impl<C> fmt::Display for Options<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl<C> fmt::Debug for Options<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Options").field(&self.shown).finish()
    }
}

/// As Temporal's samples have it.
const MAX_CONNECTIONS: u32 = 20;

/// Longer than any of our statements takes on a healthy database.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A machine that disappears holds its locks no longer than this. One that was only paused for a shorter time loses
/// nothing.
const SILENCE: Duration = Duration::from_secs(15);

/// What an answer may take on its way, see [`Options::patience`].
const GRACE: Duration = Duration::from_secs(5);
