//! Keeps the list of the faults that are in effect. Scenarios, `meridian dev` and the demo all inject theirs here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use scenario::{Action, Alteration, Backup, Fault, Faults, Target};
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use crate::{
    testbed::{Replacement, Testbed},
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
    /// Their positions are their numbers.
    backups: Vec<Backup>,
    /// The number of each cluster's latest backup.
    latest_backups: BTreeMap<String, usize>,
    /// The members whose own database is set aside.
    without_volume: BTreeSet<String>,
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

    /// Carries out any action but an operation. It is in effect when this returns.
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
                self.apply(&mut state).await
            }
            Action::Repair(member) => {
                self.remove(&mut state, |_, fault| member.as_ref().is_none_or(|it| fault.members().contains(it))).await
            }
            Action::Backup(backup) => {
                // A backup replaces the one with its name, so a long session keeps only as many as it has named.
                let number = state.backups.iter().position(|it| it == backup).unwrap_or(state.backups.len());
                if MAX_BACKUPS <= number {
                    return Err(format!("there are {MAX_BACKUPS} backups already"));
                }
                self.testbed.back_up(&backup.cluster, number).await?;
                if number == state.backups.len() {
                    state.backups.push(backup.clone());
                }
                state.latest_backups.insert(backup.cluster.clone(), number);
                Ok(())
            }
            Action::Restore(wanted @ Backup { cluster, name }) => {
                let number = match name {
                    Some(_) => state.backups.iter().position(|it| it == wanted),
                    None => state.latest_backups.get(cluster).copied(),
                };
                let missing = || {
                    format!("{cluster} has no backup{} yet", name.as_ref().map_or(String::new(), |it| format!(" {it}")))
                };
                self.replace_database(cluster, Replacement::Backup(number.ok_or_else(missing)?)).await
            }
            Action::LoseDatabase(member) => self.replace_database(member, Replacement::Empty).await,
            Action::Damage(damage) => {
                let (cluster, backup) = (&damage.cluster, state.latest_backups.get(&damage.cluster).copied());
                if damage.how == scenario::Harm::RollBack && backup.is_none() {
                    return Err(format!("{cluster} has no backup yet to roll a run back to"));
                }
                self.while_down(cluster, async { self.testbed.damage(damage, backup).await }).await
            }
            Action::Alteration(alteration) => match alteration {
                Alteration::Upgrade(_) | Alteration::Downgrade(_) => self.testbed.alter(alteration, None).await,
                Alteration::Reshard(cluster, _)
                | Alteration::SwitchDatabase(cluster)
                | Alteration::DamageTable(cluster, ..) => {
                    let backup = state.latest_backups.get(cluster).copied();
                    self.while_down(cluster, async { self.testbed.alter(alteration, backup).await }).await
                }
            },
            Action::AnyFault(..) | Action::Operation(_) => Err(format!("{{{action}}} is not a single fault")),
        }
    }

    /// Repairs one fault.
    ///
    /// # Errors
    ///
    /// The testbed cannot do it.
    pub async fn repair(&self, fault: &Fault) -> Result<(), String> {
        self.remove(&mut *self.state.lock().await, |_, it| it == fault).await
    }

    /// Waits until only faults without a duration are left.
    pub(crate) async fn until_expired(&self) -> Result<(), String> {
        _ = self.faults.subscribe().wait_for(|all| all.values().all(|(_, lasts)| lasts.is_none())).await;
        self.state.lock().await.error.take().map_or(Ok(()), Err)
    }

    async fn expire(self, number: u64, after: Duration) {
        sleep(after).await;
        let mut state = self.state.lock().await;
        if let Err(error) = self.remove(&mut state, |it, _| it == number).await {
            state.error = Some(error);
        }
    }

    async fn remove(&self, state: &mut State, is_repaired: impl Fn(u64, &Fault) -> bool) -> Result<(), String> {
        self.faults.send_modify(|all| {
            all.extract_if(.., |number, (fault, _)| is_repaired(*number, fault))
                .for_each(|(_, (fault, _))| self.record(Kind::Repair, &fault));
        });
        self.apply(state).await
    }

    /// Brings the testbed in line with the list of faults.
    async fn apply(&self, state: &mut State) -> Result<(), String> {
        let without_volume = self.faults().without_volume();
        let before = std::mem::replace(&mut state.without_volume, without_volume.clone());
        for member in before.symmetric_difference(&without_volume) {
            let by = if before.contains(member) { Replacement::SetAside } else { Replacement::TemporaryEmpty };
            self.replace_database(member, by).await?;
        }
        self.testbed.apply(&self.faults()).await
    }

    async fn replace_database(&self, member: &str, by: Replacement) -> Result<(), String> {
        self.while_down(member, async { self.testbed.replace_database(member, by).await }).await
    }

    /// Kills a member, changes its database, and starts it again.
    async fn while_down(&self, member: &str, change: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let mut meanwhile = self.faults();
        meanwhile.0.push(Fault::Kill(Target::whole(member)));
        self.testbed.apply(&meanwhile).await?;
        let changed = change.await;
        changed.and(self.testbed.apply(&self.faults()).await)
    }

    fn record(&self, kind: Kind, fault: &Fault) {
        self.timeline.iter().for_each(|timeline| timeline.record(kind, fault.members(), fault.to_string()));
    }
}

const MAX_FAULTS: usize = 100;
const MAX_BACKUPS: usize = 100;
