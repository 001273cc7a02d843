//! Keeps the list of the faults that are in effect. Scenarios, `meridian dev` and the demo all inject theirs here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use scenario::{Action, Fault, Faults, Target};
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use crate::{
    testbed::Testbed,
    timeline::{Kind, Timeline},
};

/// Injects and repairs faults. Clones share all state.
#[derive(Clone)]
pub struct Injector {
    testbed: Arc<dyn Testbed>,
    timeline: Option<Timeline>,
    /// By a serial number; with how long each lasts.
    faults: watch::Sender<BTreeMap<u64, (Fault, Option<Duration>)>>,
    /// Locked while the testbed changes.
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    injected: u64,
    backed_up: BTreeSet<String>,
    /// Why a fault could not be repaired when its time was up. The next action reports it.
    error: Option<String>,
}

impl Injector {
    /// An injector for a testbed without faults.
    #[must_use]
    pub fn new(testbed: Arc<dyn Testbed>) -> Self {
        Self { testbed, timeline: None, faults: watch::Sender::default(), state: Arc::default() }
    }

    pub(crate) fn with_timeline(self, timeline: Timeline) -> Self {
        Self { timeline: Some(timeline), ..self }
    }

    /// The faults that are in effect.
    #[must_use]
    pub fn faults(&self) -> Faults {
        Faults(self.faults.borrow().values().map(|(fault, _)| fault.clone()).collect())
    }

    /// Carries out a fault, a repair, a backup or a restore. It is in effect when this returns.
    ///
    /// # Errors
    ///
    /// The action is of another kind, or the testbed cannot do it.
    pub async fn perform(&self, action: &Action) -> Result<(), String> {
        let mut state = self.state.lock().await;
        state.error.take().map_or(Ok(()), Err)?;
        match action {
            Action::Fault(..) if MAX_FAULTS <= self.faults.borrow().len() => {
                Err(format!("{MAX_FAULTS} faults are in effect already"))
            }
            Action::Fault(fault, lasts) => {
                state.injected += 1;
                self.faults.send_modify(|all| drop(all.insert(state.injected, (fault.clone(), *lasts))));
                self.record(Kind::Fault, fault);
                if let Some(lasts) = lasts {
                    self.testbed.spawn(Box::pin(self.clone().expire(state.injected, *lasts)));
                }
                self.testbed.apply(&self.faults()).await
            }
            Action::Repair(member) => {
                self.remove(|_, fault| member.as_ref().is_none_or(|it| fault.members().contains(it))).await
            }
            Action::Backup(cluster) => {
                self.testbed.back_up(cluster).await?;
                state.backed_up.insert(cluster.clone());
                Ok(())
            }
            Action::Restore(cluster) if !state.backed_up.contains(cluster) => {
                Err(format!("{cluster} has no backup yet"))
            }
            Action::Restore(cluster) => {
                let mut meanwhile = self.faults();
                meanwhile.0.push(Fault::Kill(Target::whole(cluster)));
                self.testbed.apply(&meanwhile).await?;
                let restored = self.testbed.restore(cluster).await;
                restored.and(self.testbed.apply(&self.faults()).await)
            }
            Action::AnyFault(..) | Action::Operation(_) => Err(format!("{{{action}}} is not a single fault")),
        }
    }

    /// Repairs one fault.
    ///
    /// # Errors
    ///
    /// The testbed cannot do it.
    pub async fn repair(&self, fault: &Fault) -> Result<(), String> {
        let _state = self.state.lock().await;
        self.remove(|_, it| it == fault).await
    }

    /// Waits until only faults without a duration are left.
    pub(crate) async fn until_expired(&self) -> Result<(), String> {
        _ = self.faults.subscribe().wait_for(|all| all.values().all(|(_, lasts)| lasts.is_none())).await;
        self.state.lock().await.error.take().map_or(Ok(()), Err)
    }

    async fn expire(self, number: u64, after: Duration) {
        sleep(after).await;
        let mut state = self.state.lock().await;
        if let Err(error) = self.remove(|it, _| it == number).await {
            state.error = Some(error);
        }
    }

    async fn remove(&self, is_repaired: impl Fn(u64, &Fault) -> bool) -> Result<(), String> {
        self.faults.send_modify(|all| {
            all.extract_if(.., |number, (fault, _)| is_repaired(*number, fault))
                .for_each(|(_, (fault, _))| self.record(Kind::Repair, &fault));
        });
        self.testbed.apply(&self.faults()).await
    }

    fn record(&self, kind: Kind, fault: &Fault) {
        self.timeline.iter().for_each(|timeline| timeline.record(kind, fault.members(), fault.to_string()));
    }
}

const MAX_FAULTS: usize = 100;
