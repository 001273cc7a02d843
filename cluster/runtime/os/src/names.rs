//! Resolves the host names that a process dials, and remembers their addresses for the time in which no name server answers.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::timeout;

/// The last addresses of each `host:port`.
#[derive(Default)]
pub(crate) struct Names(Mutex<BTreeMap<String, Vec<SocketAddr>>>);

impl Names {
    /// The addresses that `lookup` finds for `name`. If it fails or takes long, those that an earlier one has found.
    pub(crate) async fn resolve(
        &self,
        name: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    ) -> io::Result<Vec<SocketAddr>> {
        let known = self.lock().get(name).cloned();
        let found = match known {
            None => lookup.await?,
            Some(known) => timeout(LOOKUP_TIMEOUT, lookup).await.ok().and_then(Result::ok).unwrap_or(known),
        };
        let mut all = self.lock();
        if all.len() < MAX_NAMES || all.contains_key(name) {
            all.insert(name.into(), found.clone());
        }
        Ok(found)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<SocketAddr>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A lease outlasts a reconnection that takes this long.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_NAMES: usize = 4_096;

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn the_last_addresses_outlive_the_name_server() {
        let (names, at) = (Names::default(), |last| vec![SocketAddr::from(([10, 0, 0, last], 7233))]);
        let fails = || ready(Err(io::ErrorKind::NotFound.into()));
        assert!(names.resolve("b:7233", fails()).await.is_err());
        for last in [1, 2] {
            assert_eq!(names.resolve("b:7233", ready(Ok(at(last)))).await.unwrap(), at(last));
        }
        assert_eq!(names.resolve("b:7233", fails()).await.unwrap(), at(2));
        assert_eq!(names.resolve("b:7233", pending()).await.unwrap(), at(2));
        assert!(names.resolve("c:7233", fails()).await.is_err());
    }
}
