//! Checks that a connection leads to the primary on which the store was opened.
//!
//! A standby has stale data, so connections to it are rejected. A promoted replica may lack the latest commits, which
//! peers already have, so it must be [compared with them](crate::switchover). A store that encounters another primary therefore rejects
//! all further calls, and its process has to restart.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use replicator_types::identity::{Comparison, Database, Evidence};
use tokio::time::Instant;

use crate::table::counter::Counter;

/// How a cluster's main store reacts to a change of primary. A store without a fence, such as a visibility store,
/// continues on the new primary.
#[derive(Clone)]
pub struct Fence {
    /// The store incarnation in which the previous process has met another primary. The new primary may be a former one that came
    /// back, and know neither that it was replaced nor of that incarnation.
    pub replaced_in: Option<i64>,
    /// Called once, when a connection leads to another primary.
    pub replaced: Arc<dyn Fn() + Send + Sync>,
}

/// The role and fingerprints of the server behind a connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerInfo {
    pub(crate) is_standby: bool,
    pub(crate) fingerprints: Vec<Fingerprint>,
}

/// A number that differs in a copy of the database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprint {
    /// The counter that stores the fingerprint.
    pub(crate) counter: Counter,
    /// `None`: the server does not provide it. 0: the object that it derives from is missing.
    pub(crate) value: Option<i64>,
    /// Used only if no fingerprint that it stands in for can be compared: those before it, back to one that is no fallback.
    pub(crate) is_fallback: bool,
}

/// Whether `fingerprints` identify a different database than the earlier fingerprints that `before` returns.
pub(crate) fn is_copy(fingerprints: &[Fingerprint], before: impl Fn(Counter) -> Option<i64>) -> bool {
    let mut was_compared = false;
    let has_changed = fingerprints.iter().any(|fingerprint| {
        let is_needless = fingerprint.is_fallback && was_compared;
        let both = before(fingerprint.counter).filter(|before| *before != 0).zip(fingerprint.value);
        was_compared = is_needless || both.is_some();
        !is_needless && both.is_some_and(|(before, now)| before != now)
    });
    Evidence { fingerprint: Comparison::agrees_if(!has_changed), ..Evidence::of_own_database() }.verdict()
        == Database::Copy
}

/// What a start makes of a database.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Opening {
    Unchanged,
    /// It has a new primary. The server that opens it will ask its peers whether it has lost anything.
    Unverified,
    /// It begins the incarnation after this one.
    Restored {
        after: i64,
    },
}

/// The primary of an open store. Clones share it.
#[derive(Clone)]
pub(crate) struct Primary {
    state: Arc<Mutex<State>>,
    fence: Option<Fence>,
    admits_standby: bool,
}

#[derive(Default)]
struct State {
    /// The fingerprints that the first connection found.
    fingerprints: Option<Vec<Fingerprint>>,
    is_replaced: bool,
    /// Why no connection may be used, as the writer found when it last connected.
    refusal: Option<&'static str>,
    /// When the writer last lost its connection.
    disconnected_at: Option<Instant>,
}

impl Primary {
    pub(crate) fn new(fence: Option<Fence>) -> Self {
        Self { state: Arc::default(), fence, admits_standby: false }
    }

    /// For a store that only reads. A point-in-time recovery may leave its server a standby.
    pub(crate) fn or_standby() -> Self {
        Self { admits_standby: true, ..Self::new(None) }
    }

    /// Check a new connection.
    pub(crate) fn admit(&self, found: ServerInfo) -> Result<(), &'static str> {
        if found.is_standby && !self.admits_standby {
            return Err(STANDBY);
        }
        let mut state = self.lock();
        state.refusal.map_or(Ok(()), Err)?;
        let first = state.fingerprints.get_or_insert_with(|| found.fingerprints.clone());
        let Some(fence) = &self.fence else { return Ok(()) };
        let before = |counter| first.iter().find(|fingerprint| fingerprint.counter == counter)?.value;
        if is_copy(&found.fingerprints, before) && !std::mem::replace(&mut state.is_replaced, true) {
            (fence.replaced)();
        }
        if state.is_replaced { Err(REPLACED) } else { Ok(()) }
    }

    /// Refuse all connections for a reason, or stop doing so.
    pub(crate) fn set_refusal(&self, reason: Option<&'static str>) {
        self.lock().refusal = reason;
    }

    /// Record that the writer lost its connection. Older connections may lead to a server that has stopped being the
    /// primary.
    pub(crate) fn distrust_connections(&self) {
        self.lock().disconnected_at = Some(Instant::now());
    }

    /// Whether a connection of this age may still be used.
    pub(crate) fn trusts(&self, age: Duration) -> bool {
        let state = self.lock();
        !state.is_replaced
            && state.refusal.is_none()
            && state.disconnected_at.is_none_or(|disconnected_at| age < disconnected_at.elapsed())
    }

    /// The fingerprints of the database, once a connection has been admitted.
    pub(crate) fn fingerprints(&self) -> Vec<Fingerprint> {
        self.lock().fingerprints.clone().unwrap_or_default()
    }

    /// What a start makes of a database that has recorded the incarnation `recorded`.
    pub(crate) fn judge(&self, recorded: i64, is_copy: bool) -> Opening {
        match self.fence.as_ref().map(|fence| fence.replaced_in) {
            Some(Some(replaced_in)) if recorded < replaced_in => Opening::Restored { after: replaced_in },
            Some(replaced_in) if is_copy || replaced_in == Some(recorded) => Opening::Unverified,
            None if is_copy => Opening::Restored { after: recorded },
            Some(_) | None => Opening::Unchanged,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) const STANDBY: &str = "its server is a standby, or read-only";
pub(crate) const REPLACED: &str = "another server has become its primary";

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_fallback_counts_only_where_the_mark_before_it_says_nothing() {
        let check = |before: [Option<i64>; 3], now, expected| {
            let noted = fingerprints(before);
            let before = |counter| noted.iter().find(|fingerprint| fingerprint.counter == counter)?.value;
            assert_eq!(is_copy(&fingerprints(now), before), expected, "{noted:?} {now:?}");
        };
        let known = [Some(1), Some(2), Some(3)];
        check(known, known, false);
        check(known, [Some(1), Some(9), Some(3)], false);
        check(known, [None, Some(2), Some(3)], false);
        check([None, Some(0), None], known, false);
        check(known, [Some(0), Some(2), Some(3)], true);
        check(known, [None, Some(9), Some(3)], true);
        check([Some(0), Some(2), Some(3)], [Some(1), Some(9), Some(3)], true);
        check(known, [Some(1), Some(2), Some(9)], true);
    }

    #[test]
    fn after_another_primary_not_even_the_first_is_admitted() {
        let calls = Arc::new(AtomicU32::new(0));
        let counted = calls.clone();
        let replaced = Arc::new(move || _ = counted.fetch_add(1, Ordering::Relaxed));
        let primary = Primary::new(Some(Fence { replaced_in: None, replaced }));
        let admit = |value, is_standby| {
            primary.admit(ServerInfo { is_standby, fingerprints: fingerprints([Some(value), None, None]) })
        };
        assert_eq!([admit(2, true), admit(1, false), admit(1, false)], [Err(STANDBY), Ok(()), Ok(())]);
        assert_eq!([admit(2, false), admit(2, false), admit(1, false)], [Err(REPLACED); 3]);
        assert_eq!((calls.load(Ordering::Relaxed), primary.trusts(Duration::ZERO)), (1, false));
    }

    #[test]
    fn only_a_server_postpones_the_verdict_on_a_copy() {
        let server = |replaced_in| Primary::new(Some(Fence { replaced_in, replaced: Arc::new(|| ()) }));
        for (opener, is_copy, expected) in [
            (Primary::new(None), false, Opening::Unchanged),
            (Primary::new(None), true, Opening::Restored { after: 5 }),
            (server(None), false, Opening::Unchanged),
            (server(None), true, Opening::Unverified),
            (server(Some(5)), false, Opening::Unverified),
            (server(Some(4)), false, Opening::Unchanged),
            (server(Some(6)), false, Opening::Restored { after: 6 }),
        ] {
            assert_eq!(opener.judge(5, is_copy), expected);
        }
    }

    fn fingerprints([sign, place, server]: [Option<i64>; 3]) -> Vec<Fingerprint> {
        let fingerprint = |counter, value, is_fallback| Fingerprint { counter, value, is_fallback };
        vec![
            fingerprint(Counter::SecondFingerprint, sign, false),
            fingerprint(Counter::Fingerprint, place, true),
            fingerprint(Counter::ServerFingerprint, server, false),
        ]
    }
}
