//! Shares a number of bytes among the calls of all namespaces.
//!
//! Each namespace has an account for each kind of call. An account may hold at most half as much as is still free. So one account
//! takes a third of the budget at most, and however many are full, a new one finds room. Network switches share their buffers by
//! this rule, which is known as a dynamic threshold.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use proto::temporal::api::enums::v1::ResourceExhaustedCause;
use replicator::{ids::NamespaceId, io::Failure};

/// The bytes that calls hold. Clones share the count.
#[derive(Clone)]
pub struct ByteBudget(Arc<State>);

struct State {
    /// What the budget is for, as refusals name it.
    purpose: &'static str,
    limit: usize,
    held: AtomicUsize,
    /// Has no empty accounts.
    accounts: Mutex<BTreeMap<Account, usize>>,
    refused: AtomicU64,
}

/// The calls of one kind in one namespace.
pub type Account = (NamespaceId, CallKind);

/// Calls that must not take each other's room. For example, updates wait for a poll and for the completion that follows it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum CallKind {
    /// A worker's poll.
    Poll,
    /// A worker's report about a task.
    Report,
    /// A call that may wait for a worker.
    Waiting,
    /// Any other call.
    Other,
}

/// Bytes that count until this is dropped.
pub struct Reservation {
    budget: ByteBudget,
    /// What it takes of the budget.
    held: AtomicUsize,
    /// What it takes of an account.
    charged: Option<(Account, usize)>,
}

impl ByteBudget {
    /// An unused budget.
    #[must_use]
    pub fn new(purpose: &'static str, limit: usize) -> Self {
        let (held, accounts, refused) = Default::default();
        Self(Arc::new(State { purpose, limit, held, accounts, refused }))
    }

    /// The bytes that are reserved.
    #[must_use]
    pub fn held(&self) -> usize {
        self.0.held.load(Relaxed)
    }

    /// How many reservations were refused so far.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.0.refused.load(Relaxed)
    }

    /// Reserves bytes in an account. A call counts as a quarter of the budget at most, so that an idle process accepts any call.
    ///
    /// # Errors
    ///
    /// A refusal that names the limit, and that SDKs retry.
    pub fn reserve(&self, account: Account, bytes: usize) -> Result<Reservation, Failure> {
        let (bytes, mut accounts) = (bytes.min(self.0.limit / 4), self.accounts());
        let in_account = accounts.get(&account).unwrap_or(&0) + bytes;
        if self.free().saturating_sub(bytes) / 2 < in_account {
            let calls = match account.1 {
                CallKind::Poll => "the polls of this namespace",
                CallKind::Report => "the workers' reports in this namespace",
                CallKind::Waiting => "the calls that wait for workers in this namespace",
                CallKind::Other => "the calls of this namespace",
            };
            return Err(self.refuse(&format!("{calls} have used up their share of")));
        }
        Ok(self.charge(&mut accounts, account, (bytes, bytes)))
    }

    /// Reserves bytes that cannot be refused any more. Whatever exceeds the account's share holds back only its own further calls.
    #[must_use]
    pub fn reserve_anyway(&self, account: Account, bytes: usize) -> Reservation {
        let mut accounts = self.accounts();
        let room = (self.free() / 2).saturating_sub(*accounts.get(&account).unwrap_or(&0));
        self.charge(&mut accounts, account, (bytes, bytes.min(room / 2)))
    }

    /// An empty reservation for a request whose namespace is not known yet. See [`Reservation::grow`].
    #[must_use]
    pub fn reserve_unassigned(&self) -> Reservation {
        Reservation { budget: self.clone(), held: AtomicUsize::new(0), charged: None }
    }

    fn charge(
        &self,
        accounts: &mut BTreeMap<Account, usize>,
        account: Account,
        (charged, held): (usize, usize),
    ) -> Reservation {
        self.0.held.fetch_add(held, Relaxed);
        let charged = (0 < charged).then(|| {
            *accounts.entry(account).or_default() += charged;
            (account, charged)
        });
        Reservation { budget: self.clone(), held: held.into(), charged }
    }

    fn refuse(&self, subject: &str) -> Failure {
        let State { purpose, limit, refused, .. } = &*self.0;
        refused.fetch_add(1, Relaxed);
        let message = format!("{subject} the memory limit for {purpose}, {} MiB in this process", limit >> 20);
        Failure::ResourceExhausted { message, cause: ResourceExhaustedCause::SystemOverloaded.into() }
    }

    fn free(&self) -> usize {
        self.0.limit.saturating_sub(self.held())
    }

    fn accounts(&self) -> MutexGuard<'_, BTreeMap<Account, usize>> {
        // A panic cannot leave the map half updated.
        self.0.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// Adds bytes that have arrived. A request may take a quarter of what is free, so a flood of large ones leaves room for small ones.
    ///
    /// # Errors
    ///
    /// A refusal that names the limit, and that SDKs retry.
    pub fn grow(&self, bytes: usize) -> Result<(), Failure> {
        self.budget.0.held.fetch_add(bytes, Relaxed);
        let own = self.held.fetch_add(bytes, Relaxed) + bytes;
        if own <= self.budget.free() / 4 { Ok(()) } else { Err(self.budget.refuse("the request does not fit into")) }
    }

    /// The bytes that it takes of the budget.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.held.load(Relaxed)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.0.held.fetch_sub(*self.held.get_mut(), Relaxed);
        let Some((account, bytes)) = self.charged else { return };
        let mut accounts = self.budget.accounts();
        let left = accounts.get_mut(&account).expect("the account has this reservation");
        *left -= bytes;
        if *left == 0 {
            accounts.remove(&account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    fn account(namespace: u8, kind: CallKind) -> Account {
        (NamespaceId::from_bytes([namespace; 16]), kind)
    }

    fn fill(budget: &ByteBudget, account: Account) -> Vec<Reservation> {
        std::iter::from_fn(|| budget.reserve(account, MB).ok()).collect()
    }

    #[test]
    fn waiting_calls_leave_room_for_completions_and_for_other_namespaces() {
        let budget = ByteBudget::new("tests", 120 * MB);
        let waiting = fill(&budget, account(1, CallKind::Waiting));
        let (reports, others) =
            (fill(&budget, account(1, CallKind::Report)), fill(&budget, account(2, CallKind::Other)));
        assert_eq!([waiting.len(), reports.len(), others.len()], [40, 26, 18]);
        let Err(Failure::ResourceExhausted { message, .. }) = budget.reserve(account(1, CallKind::Waiting), 1) else {
            panic!("the account is full");
        };
        assert!(message.ends_with("their share of the memory limit for tests, 120 MiB in this process"), "{message}");
        drop((waiting, reports, others));
        assert_eq!((budget.held(), budget.accounts().len(), budget.refused()), (0, 0, 4));
    }

    #[test]
    fn an_idle_budget_accepts_a_call_of_any_size() {
        assert!(ByteBudget::new("tests", MB).reserve(account(1, CallKind::Other), 100 * MB).is_ok());
    }

    #[test]
    fn responses_that_nobody_reads_hold_back_only_their_own_account() {
        let (budget, slow) = (ByteBudget::new("tests", 120 * MB), account(1, CallKind::Poll));
        let _unread = Vec::from_iter((0..1_000).map(|_| budget.reserve_anyway(slow, MB)));
        assert!(budget.reserve(slow, 1).is_err());
        assert!(20 < fill(&budget, account(2, CallKind::Poll)).len());
    }

    #[test]
    fn large_bodies_leave_room_for_small_ones() {
        let budget = ByteBudget::new("tests", 120 * MB);
        let receive = |bytes| Some(budget.reserve_unassigned()).filter(|body| body.grow(bytes).is_ok());
        let large = Vec::from_iter(std::iter::from_fn(|| receive(4 * MB)));
        assert_eq!(large.len(), 26);
        assert!(receive(MB).is_some());
    }
}
