//! Options for using a database, for every kind of server.

use std::{fmt, sync::Arc, thread::available_parallelism, time::Duration};

use futures_util::future::BoxFuture;

use super::Fence;

/// Returns the current password, or why there is none.
pub type PasswordSource = Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// Options for a database on a server. `C` is the driver's connection options.
#[derive(Clone)]
pub struct Options<C> {
    pub(crate) connect: C,
    /// The address for messages, without the password.
    display_address: String,
    /// Maximum number of connections of this process, including the writers'. At least 2.
    pub max_connections: u32,
    /// Maximum number of writers. They get at most half of the connections.
    pub max_writers: u32,
    /// Maximum age of a connection; `None`: unlimited.
    pub max_lifetime: Option<Duration>,
    /// The time limit of a statement.
    pub statement_timeout: Duration,
    /// How long a writer may be idle before the server ends its session and releases its locks. A live writer sends a
    /// heartbeat well before that.
    pub session_timeout: Duration,
    /// Whether no other process may have the database open. Hosts that share shards do not set this.
    pub exclusive: bool,
    /// What to do when another server becomes the primary; `None`: the store continues on it.
    pub fence: Option<Fence>,
    /// Replaces the password of the address. It is asked again when the server rejects a login.
    pub password_source: Option<PasswordSource>,
}

impl<C> Options<C> {
    /// Default options for the database with this name and address.
    pub(crate) fn at(connect: C, database: &str, place: &str) -> Self {
        Self {
            connect,
            display_address: format!("database {database} at {place}"),
            max_connections: MAX_CONNECTIONS,
            max_writers: available_parallelism()
                .map_or(1, |cores| u32::try_from(cores.get() / CORES_PER_WRITER).unwrap_or(1)),
            max_lifetime: None,
            statement_timeout: STATEMENT_TIMEOUT,
            session_timeout: SESSION_TIMEOUT,
            exclusive: false,
            fence: None,
            password_source: None,
        }
    }

    /// The number of writers.
    pub(crate) fn writers(&self) -> u32 {
        self.max_writers.min(self.max_connections / 2).max(1)
    }

    /// The number of connections that the writers leave for everything else.
    pub(crate) fn pool_size(&self) -> u32 {
        self.max_connections.saturating_sub(self.writers()).max(1)
    }

    /// How long to wait for a response. Somewhat longer than the statement timeout, so that a healthy server reports
    /// the timeout itself.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.statement_timeout + GRACE
    }

    /// How long a session may be idle within a transaction. Somewhat shorter than other sessions wait for its locks, so
    /// that they get the locks if its machine disappears.
    pub(crate) fn idle_transaction_timeout(&self) -> Duration {
        self.statement_timeout * 4 / 5
    }
}

impl<C> fmt::Display for Options<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.display_address)
    }
}

impl<C> fmt::Debug for Options<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Options").field(&self.display_address).finish()
    }
}

/// A writer's session keeps one core of the database server busy with what about this many cores decide. More writers
/// would only make the groups smaller.
const CORES_PER_WRITER: usize = 4;

/// The value in Temporal's sample configurations.
const MAX_CONNECTIONS: u32 = 20;

/// Longer than any of our statements takes on a healthy database.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A machine that disappears holds its locks for at most this long. A shorter pause has no effect.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Allowance for the transit time of a response; see [`Options::response_timeout`].
const GRACE: Duration = Duration::from_secs(5);
