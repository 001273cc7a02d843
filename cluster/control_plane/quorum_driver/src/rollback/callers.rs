//! One name has one store: the store that answers at the registered address. A member refuses the calls of any other store, and a store
//! that learns of another one at its address takes no writes.

use std::{sync::Arc, time::Duration};

use frontend::{Lease, NoLease};
use futures_util::future::BoxFuture;
use proto::meridian::{quorum::v1::Unadmitted, replication::v1::Checkpoint};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};
use tonic::Status;
use tracing::warn;

use super::{
    Question, RollbackDetector,
    standing::{self, Call, Standing},
    state::{Answer, Stranger},
};

impl RollbackDetector {
    /// The header in which a member names itself and its store.
    pub const HEADER: &str = standing::HEADER;

    /// Checks a call that has [the header](Self::HEADER). `None`: the call may proceed at once. Otherwise the call waits for the answer
    /// from the registered address, as the first calls after each start do.
    pub fn screen(&self, path: &str, header: &str) -> Option<BoxFuture<'static, Result<(), Status>>> {
        let (name, caller) = standing::from_header(header)?;
        let (standing, call) = (self.standing(name, &caller), Call::of(path));
        if (standing, call) == (Standing::Admitted, Call::Packets) {
            self.remember_if_new(caller);
        }
        let is_starting = || standing == Standing::NewEpoch && !self.is_certain_stranger(name, &caller);
        if standing.allows(call) || standing::is_needed_to_start(path) && is_starting() {
            return None;
        }
        let (detector, name) = (self.clone(), name.to_owned());
        Some(Box::pin(async move {
            match detector.inquire(&name, caller).await {
                None => Ok(()),
                Some(Unadmitted { by, .. }) => Err(Status::unavailable(format!(
                    "the caller's database does not answer at the address that {by} has for {name}"
                ))),
            }
        }))
    }

    /// Extends a lease check, so that this store serves nothing while a member finds another store at its address.
    pub fn guard_lease(&self, lease: Lease) -> Lease {
        let shared = self.shared.clone();
        Arc::new(move |namespace, scope| {
            let taken = shared.callers().refused_by.values().find(|it| it.is_taken).cloned();
            let Some(Unadmitted { name, by, address, .. }) = taken else { return lease(namespace, scope) };
            let text = format!(
                "this is a second copy of cluster {name}: {by} finds another database at {address}. To admit the copy, {}",
                shared.admission
            );
            Err(NoLease { text, active: None })
        })
    }

    /// The refusals of this store by other members, and those of other stores by this process.
    pub fn unadmitted(&self) -> Vec<Unadmitted> {
        self.forget_strangers();
        let callers = self.shared.callers();
        let strangers = callers.strangers.values().filter(|it| it.is_certain()).map(|it| &it.refusal);
        callers.refused_by.values().chain(strangers).cloned().collect()
    }

    /// Takes the checkpoint that a member has sent, and returns the member's refusal, if any. The checkpoint of a copy must not be
    /// remembered: the real store lacks that checkpoint, and would take itself for rolled back.
    pub(super) async fn hear(&self, name: &str, caller: Checkpoint) -> Option<Unadmitted> {
        let standing = self.standing(name, &caller);
        if standing == Standing::Admitted {
            self.remember(Some(caller));
        }
        if standing.allows(Call::Other) {
            return None;
        }
        let (detector, owned_name, (done, judged)) = (self.clone(), name.to_owned(), oneshot::channel());
        (self.transport.spawn)(Box::pin(async move {
            if let Some(refusal) = detector.inquire(&owned_name, caller).await {
                detector.note_stranger(caller, refusal);
            }
            _ = done.send(());
        }));
        // A starting process does not answer yet, so waiting would delay every restart.
        if standing != Standing::NewEpoch {
            _ = timeout(VERDICT_TIMEOUT, judged).await;
        }
        self.forget_strangers();
        let callers = self.shared.callers();
        let stranger = callers.strangers.get(&(name.to_owned(), caller.incarnation));
        stranger.filter(|it| it.is_certain()).map(|it| it.refusal.clone())
    }

    /// Records whether a member refuses this store. A member's last word holds while the member is silent.
    pub(super) fn note_refusal(&self, by: &str, refusal: Option<Unadmitted>) {
        let mut callers = self.shared.callers();
        let Some(refusal) = refusal else {
            callers.refused_by.remove(by);
            return;
        };
        if callers.refused_by.get(by) != Some(&refusal) {
            warn!(
                by,
                address = refusal.address.as_str(),
                is_taken = refusal.is_taken,
                "this database does not answer at its registered address, so a member refuses it; to admit it, {}",
                self.shared.admission
            );
        }
        callers.refused_by.insert(by.to_owned(), refusal);
    }

    /// A checkpoint that is known already must not cost a write.
    fn remember_if_new(&self, checkpoint: Checkpoint) {
        let covers = |it: &Checkpoint| it.epoch == checkpoint.epoch && checkpoint.number <= it.number;
        let is_known = self.shared.lock().seen().iter().any(covers);
        self.remember((!is_known).then_some(checkpoint));
    }

    fn standing(&self, name: &str, caller: &Checkpoint) -> Standing {
        let state = self.shared.lock();
        if state.record.contacts.contains_key(name) { Standing::of(caller, &state.seen()) } else { Standing::Unknown }
    }

    /// Asks the registered address for a checkpoint. Returns the refusal, unless that admits the caller. Concurrent callers share one
    /// question, but only a question that was asked after their arrival.
    async fn inquire(&self, name: &str, caller: Checkpoint) -> Option<Unadmitted> {
        let arrived = Instant::now();
        let is_refused = || !self.standing(name, &caller).allows(Call::Other);
        let address = self.shared.lock().record.contacts.get(name).cloned()?;
        let turn = self.shared.callers().answers.entry(name.to_owned()).or_default().clone();
        let mut last = turn.lock().await;
        let asked = last.as_ref().map(|it| it.asked);
        if is_refused() && asked.is_none_or(|asked| asked <= arrived) {
            if let Some(asked) = asked {
                sleep_until(asked + INQUIRY_INTERVAL).await;
            }
            let asked = Instant::now();
            let checkpoint =
                self.exchange(name, &address, Question::Fresh).await.and_then(|response| response.checkpoint);
            *last = Some(Answer { asked, checkpoint });
        }
        let is_taken = standing::is_taken(&caller, last.as_ref().and_then(|it| it.checkpoint));
        is_refused().then(|| Unadmitted { name: name.to_owned(), by: self.shared.name.clone(), address, is_taken })
    }

    fn is_certain_stranger(&self, name: &str, caller: &Checkpoint) -> bool {
        self.forget_strangers();
        self.shared.callers().strangers.get(&(name.to_owned(), caller.incarnation)).is_some_and(Stranger::is_certain)
    }

    fn note_stranger(&self, checkpoint: Checkpoint, refusal: Unadmitted) {
        let (key, now) = ((refusal.name.clone(), checkpoint.incarnation), Instant::now());
        let mut callers = self.shared.callers();
        let since = callers.strangers.get(&key).map_or(now, |known| known.since);
        callers.strangers.insert(key, Stranger { checkpoint, refusal, since, last: now });
    }

    /// Forgets the stores that were admitted, and those that have stopped calling.
    fn forget_strangers(&self) {
        self.shared.callers().strangers.retain(|_, it| {
            it.last.elapsed() < STRANGER_TIME && !self.standing(&it.refusal.name, &it.checkpoint).allows(Call::Other)
        });
    }
}

/// Each question costs the real store a write, and a copy can cause questions for as long as it runs.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long a restored store waits at its start to learn whether it is a second copy.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(400);

/// A running store calls once a second, and a silent address delays its refusal.
const STRANGER_TIME: Duration = Duration::from_secs(4);
