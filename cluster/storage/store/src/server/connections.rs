//! Pooled connections, which outlive a change of the password and sessions that the server has ended.

use std::{fmt, sync::Arc};

use sqlx::{Connection as _, Database, Transaction, pool::PoolConnection};
use tokio::sync::Mutex;

use super::Options;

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

pub(crate) struct Connections<D: Database> {
    pub(crate) pool: sqlx::Pool<D>,
    /// Locked while the password is renewed.
    options: Mutex<Options<DriverOptions<D>>>,
}

impl<D: Database> Connections<D>
where
    DriverOptions<D>: Login,
{
    pub(crate) fn new(pool: sqlx::Pool<D>, options: &Options<DriverOptions<D>>) -> Arc<Self> {
        Arc::new(Self { pool, options: Mutex::new(options.clone()) })
    }

    /// A connection. If the server rejects the login, the password is renewed.
    pub(crate) async fn acquire(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        let used = self.pool.connect_options();
        match self.pool.acquire().await {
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
                self.pool.acquire().await
            }
            acquired => acquired,
        }
    }

    /// A connection for the retry of a read. Whatever has ended one session has probably ended the idle ones, too.
    pub(crate) async fn acquire_live(&self) -> Result<PoolConnection<D>, sqlx::Error> {
        for _ in 0..self.pool.num_idle() {
            let mut connection = self.acquire().await?;
            if connection.ping().await.is_ok() {
                return Ok(connection);
            }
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
