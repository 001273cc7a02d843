//! Pooled connections, which outlive a change of the password and sessions that the server has ended.

use std::{
    fmt,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use sqlx::{
    Connection as _, Database, Transaction,
    pool::{PoolConnection, PoolOptions},
};
use tokio::{
    select,
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{Options, primary::Primary};

/// The connection options of a driver.
pub trait Login: Clone {
    /// The options with which the store connects, and with another password if one is given.
    #[must_use]
    fn complete(self, password: Option<&str>) -> Self;
}

impl<C: Login> Options<C> {
    /// The driver's options, with the current password.
    pub(crate) async fn connect_options(&self) -> Result<C, String> {
        let password = match &self.password_source {
            Some(source) => Some(source().await?),
            None => None,
        };
        Ok(self.connect.clone().complete(password.as_deref()))
    }
}

type DriverOptions<D> = <<D as Database>::Connection as sqlx::Connection>::Options;

/// The limits of a store's pool.
pub(crate) fn pool_options<D: Database>(options: &Options<DriverOptions<D>>) -> PoolOptions<D> {
    PoolOptions::new()
        .max_connections(options.pool_size())
        .acquire_timeout(super::CONNECT_TIMEOUT)
        .idle_timeout(IDLE_TIMEOUT)
        .max_lifetime(options.max_lifetime)
        // A broken connection fails when it is used, and is then replaced.
        .test_before_acquire(false)
}

/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection, and when it left the pool.
pub(crate) struct CheckedOut<D: Database> {
    pub(crate) connection: PoolConnection<D>,
    since: Instant,
}

pub(crate) struct Connections<D: Database> {
    pool: sqlx::Pool<D>,
    primary: Primary,
    /// The connections that were used last. The pool would ping each after every statement, and use them all in turn, so
    /// that no session's caches stay warm.
    recent: std::sync::Mutex<Vec<CheckedOut<D>>>,
    /// Each caller holds a clone while it acquires a connection.
    acquiring: Arc<()>,
    /// When the log last said that the database opens no further connection.
    warned_of_limit: std::sync::Mutex<Option<Instant>>,
    /// Locked while the password is renewed.
    options: Mutex<Options<DriverOptions<D>>>,
}

impl<D: Database> Connections<D>
where
    DriverOptions<D>: Login,
{
    pub(crate) fn new(pool: sqlx::Pool<D>, primary: Primary, options: &Options<DriverOptions<D>>) -> Arc<Self> {
        Arc::new(Self {
            pool,
            primary,
            recent: Default::default(),
            acquiring: Arc::default(),
            warned_of_limit: Default::default(),
            options: Mutex::new(options.clone()),
        })
    }

    /// A connection that goes back to the pool.
    pub(crate) async fn acquire(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        Ok(self.check_out().await?.connection)
    }

    /// A connection that may be given to [`Self::keep`].
    pub(crate) async fn check_out(&self) -> Result<CheckedOut<D>, sqlx::Error> {
        let (_acquiring, since) = (self.acquiring.clone(), Instant::now());
        let kept = {
            let mut recent = self.recent();
            recent.retain(|it| it.since.elapsed() < MAX_CHECKOUT && self.primary.trusts(it.since.elapsed()));
            recent.pop()
        };
        match kept {
            Some(kept) => Ok(kept),
            None => Ok(CheckedOut { connection: self.acquire_from_pool().await?, since }),
        }
    }

    /// Keeps a connection whose statement has succeeded for the next one, unless somebody waits for the pool.
    pub(crate) fn keep(&self, connection: CheckedOut<D>) {
        let mut recent = self.recent();
        if Arc::strong_count(&self.acquiring) == 1 && !self.pool.is_closed() {
            recent.push(connection);
        }
    }

    pub(crate) async fn close(&self) {
        let _acquiring = self.acquiring.clone();
        self.recent().clear();
        self.pool.close().await;
    }

    /// If the server rejects the login, the password is renewed.
    async fn acquire_from_pool(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        let used = self.pool.connect_options();
        match self.acquire_within_server_limit().await {
            // SQLSTATE class 28. PgBouncer reports a protocol violation instead.
            Err(sqlx::Error::Database(cause))
                if cause.code().is_some_and(|code| code.starts_with("28") || code == "08P01") =>
            {
                let options = self.options.lock().await;
                if options.password_source.is_none() {
                    return Err(sqlx::Error::Database(cause));
                }
                if Arc::ptr_eq(&used, &self.pool.connect_options()) {
                    let renewed = options.connect_options().await;
                    self.pool.set_connect_options(renewed.map_err(|why| sqlx::Error::Configuration(why.into()))?);
                }
                drop(options);
                self.acquire_within_server_limit().await
            }
            acquired => acquired,
        }
    }

    /// The database or its pooler may allow fewer connections than the pool. A caller for which the pool has begun to open one would then
    /// fail, although the open ones become idle again and again. So such a caller starts over as soon as one of them is idle.
    async fn acquire_within_server_limit(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        let deadline = Instant::now() + self.pool.options().get_acquire_timeout();
        loop {
            select! {
                biased;
                acquired = self.pool.acquire() => match acquired {
                    Err(error) if is_connection_limit(&error) && 0 < self.pool.size() && Instant::now() < deadline => {
                        self.warn_of_limit();
                        sleep(IDLE_CHECK_INTERVAL).await;
                    }
                    acquired => return acquired,
                },
                () = self.until_idle_after(CONNECT_PATIENCE), if Instant::now() < deadline => self.warn_of_limit(),
            }
        }
    }

    async fn until_idle_after(&self, patience: Duration) {
        sleep(patience).await;
        while self.pool.num_idle() == 0 {
            sleep(IDLE_CHECK_INTERVAL).await;
        }
    }

    fn warn_of_limit(&self) {
        let mut warned = self.warned_of_limit.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|time| WARNING_INTERVAL <= time.elapsed()) {
            *warned = Some(Instant::now());
            tracing::warn!(
                max_conns = self.pool.options().get_max_connections(),
                "the database is slow to open a further connection, or refuses to, so calls wait for the open ones; \
                 if it allows fewer than maxConns, lower maxConns"
            );
        }
    }

    /// A connection for the retry of a read. Whatever has ended one session has probably ended the idle ones, too.
    pub(crate) async fn acquire_live(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        // Not only the idle ones: a dead connection may be on its way back to the pool.
        for _ in 0..self.pool.options().get_max_connections() {
            let mut connection = self.acquire().await?;
            if connection.ping().await.is_ok() {
                return Ok(connection);
            }
            drop(connection.detach());
        }
        self.acquire().await
    }

    pub(crate) async fn begin(&self) -> Result<Transaction<'static, D>, sqlx::Error> {
        Transaction::begin(self.acquire().await?, None).await
    }
}

impl<D: Database> fmt::Debug for Connections<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.pool.fmt(f)
    }
}

impl<D: Database> Connections<D> {
    fn recent(&self) -> MutexGuard<'_, Vec<CheckedOut<D>>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D: Database> Drop for Connections<D> {
    /// Returning a connection to the pool needs a runtime, which may be gone.
    fn drop(&mut self) {
        self.recent().drain(..).for_each(|it| drop(it.connection.detach()));
    }
}

/// Whether PgBouncer, MySQL or MariaDB has refused a connection because it has too many. After PostgreSQL's refusal, the pool itself tries again.
fn is_connection_limit(error: &sqlx::Error) -> bool {
    let Some(message) = error.as_database_error().map(|cause| cause.message()) else { return false };
    ["no more connections allowed", "Too many connections", "max_user_connections"]
        .iter()
        .any(|text| message.contains(text))
}

/// A connection to a database in the same region opens well within this time.
const CONNECT_PATIENCE: Duration = Duration::from_millis(250);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// After this time a connection passes through the pool, which enforces its lifetime.
const MAX_CHECKOUT: Duration = Duration::from_secs(1);
