//! The procedures, as an operator types them.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::sleep;

use super::{
    NAMESPACES, OTHER_NAMESPACE, Roles, World,
    members::{MINIMUM_STAY, Member, Standing},
    plan::{Backup, Databases, Ids, Manner, Pace, Policy, Procedure, Processes, Protection},
    way_back::Unfinished,
    writes::PREFIX,
};
use crate::{client::NAMESPACE, quorum::calls::CallResult};

impl World {
    /// Stops at the first command that fails.
    pub(super) async fn carry_out(&self, procedure: Procedure, pace: Pace, roles: Roles<'_>) -> CallResult {
        let Roles { active, standby, .. } = roles;
        let (from, to, operator) = (active.name, standby.name, &self.operator);
        self.ledger.count(counter(procedure));
        match procedure {
            Procedure::FailOver(ids, manner) => {
                self.may_be_split.set(self.may_be_split.get() || ids != Ids::All);
                let line = format!("failover {NAMESPACE} --to {to}{}", options(ids));
                self.move_by(standby, &line, manner, &format!("failover {NAMESPACE} --abort")).await
            }
            Procedure::Evacuate(manner) => {
                self.move_by(standby, &format!("evacuate {from}"), manner, &format!("evacuate {from} --abort")).await
            }
            Procedure::Canary(manner) => self.run_canary(standby, manner).await,
            Procedure::Drill(ids) => operator.change(active, &format!("drill run {}", drill(standby, ids))).await,
            Procedure::ScheduleDrill(ids, manner) => self.schedule_drill(roles, ids, manner).await,
            Procedure::Coalesce => {
                self.may_be_split.set(true);
                operator.change(standby, &format!("failover {NAMESPACE} --to {to} --prefix {PREFIX}")).await?;
                operator.change(active, &format!("failover {NAMESPACE} --to {from}")).await?;
                sleep(PAUSE).await;
                operator.change(active, &format!("placement {NAMESPACE} --coalesce")).await
            }
            Procedure::SetPolicy(policy) => self.set_policy(active, policy).await,
            Procedure::SetGroup => operator.change(active, &format!("group set all {}", NAMESPACES.join(" "))).await,
            Procedure::DeleteGroup => operator.change(active, "group delete all").await,
            Procedure::Pause => {
                operator.change(active, "quorum pause").await?;
                sleep(pace.pause()).await;
                operator.change(active, "quorum resume").await
            }
            Procedure::RemoveVoter(role) => {
                let voter = roles.get(role);
                self.owe(Unfinished::AddVoter(voter.index));
                operator.change(active, &format!("quorum remove {}", voter.name)).await?;
                sleep(pace.pause()).await;
                self.add_voter(active, voter).await
            }
            Procedure::RemoveFromNamespace => {
                self.owe(Unfinished::AddToNamespace);
                self.has_asked_for_removal.set(true);
                self.set_clusters(active, self.clusters().filter(|it| it.index != standby.index)).await?;
                sleep(pace.pause()).await;
                Ok(())
            }
            Procedure::AddCluster => self.add_spare_cluster(active).await,
            Procedure::Retire(role, manner) => self.begin_retirement(roles.get(role), manner).await,
            Procedure::Replace(role) => self.rebuild(roles.get(role)).await,
            Procedure::Restore(role, backup) => self.restore(roles.get(role), backup).await,
            Procedure::RestoreTwice(role, first, second) => {
                self.restore(roles.get(role), first).await?;
                sleep(2 * PAUSE).await;
                self.delete_workflow(active).await?;
                sleep(pace.pause()).await;
                self.restore(roles.get(role), second).await
            }
            Procedure::RestoreAll => {
                join_all(self.clusters().map(|it| self.restore(it, Backup(0)))).await.into_iter().collect()
            }
            Procedure::LoseMajority(databases) => {
                self.lose_majority(standby, databases).await;
                for namespace in NAMESPACES {
                    operator
                        .change(standby, &format!("failover {namespace} --to {to} --force --without-quorum --yes"))
                        .await?;
                }
                Ok(())
            }
            Procedure::Rebuild(databases) => {
                self.lose_majority(standby, databases).await;
                operator.change(standby, "quorum rebuild").await?;
                sleep(pace.pause()).await;
                Ok(())
            }
            Procedure::FollowAdvice => self.follow_advice_during_faults().await,
            Procedure::ChangeWorkflows => self.change_workflows(active).await,
            Procedure::ChangeSettings => self.change_settings(active).await,
            Procedure::SoftDelete => {
                operator.change(active, &format!("namespace soft-delete {NAMESPACE}")).await?;
                sleep(pace.pause()).await;
                operator.change(standby, &format!("namespace restore {NAMESPACE}")).await
            }
            Procedure::Rewind => {
                let (rewind, stop) = (format!("rewind {NAMESPACE} --to 3s"), format!("rewind {NAMESPACE} --stop"));
                operator.change(active, &format!("hold {NAMESPACE}")).await?;
                let slow_rewind = format!("{rewind} --yes --rate 1");
                let _stopped = join(operator.change(active, &slow_rewind), async {
                    sleep(Duration::from_secs(1)).await;
                    operator.change(active, &stop).await
                })
                .await;
                operator.change(active, &rewind).await?;
                sleep(pace.pause()).await;
                operator.change(standby, &format!("hold {NAMESPACE} --release")).await
            }
            Procedure::Maintain => self.maintain(active).await,
        }
    }

    async fn move_by(&self, at: &Member, line: &str, manner: Manner, abort: &str) -> CallResult {
        match manner {
            Manner::Graceful => self.operator.change(at, line).await,
            Manner::Forced => self.operator.change(at, &format!("{line} --force --yes")).await,
            Manner::Aborted => self.abort_after(Duration::from_millis(30), at, line, abort).await,
        }
    }

    async fn abort_after(&self, time: Duration, at: &Member, line: &str, abort: &str) -> CallResult {
        let abort = async {
            sleep(time).await;
            self.operator.change(at, abort).await
        };
        join(self.operator.change(at, line), abort).await.1
    }

    async fn run_canary(&self, to: &Member, manner: Manner) -> CallResult {
        let line = format!("failover {NAMESPACE} --to {} --steps 30,100 --observe 2s --min-tasks 1", to.name);
        match manner {
            Manner::Aborted => self.abort_after(PAUSE / 3, to, &line, &format!("failover {NAMESPACE} --abort")).await,
            Manner::Graceful | Manner::Forced => self.operator.change(to, &line).await,
        }
    }

    async fn schedule_drill(&self, roles: Roles<'_>, ids: Ids, manner: Manner) -> CallResult {
        let (at, operator) = (roles.active, &self.operator);
        let forced = if manner == Manner::Forced { " --forced" } else { "" };
        operator.change(at, &format!("drill schedule once {} --yes{forced}", drill(roles.standby, ids))).await?;
        sleep(PAUSE).await;
        operator.change(at, "drill unschedule once").await?;
        match self.latest_drill(at).await? {
            Some(id) if manner == Manner::Aborted => operator.change(at, &format!("drill abort {id}")).await,
            _ => Ok(()),
        }
    }

    async fn set_policy(&self, at: &Member, Policy { protection, returns }: Policy) -> CallResult {
        let (mode, durability) = match protection {
            Protection::Manual => ("manual", "local"),
            Protection::Automatic => ("automatic", "local"),
            Protection::Remote => ("automatic", "remote"),
            Protection::RemoteOrWait => ("automatic", "remote-or-wait"),
        };
        self.may_be_manual.set(self.may_be_manual.get() || protection == Protection::Manual);
        let (returns, stay) = (if returns { "returns" } else { "no-returns" }, MINIMUM_STAY.as_secs());
        let options = format!("--mode {mode} --durability {durability} --{returns} --minimum-stay {stay}s");
        self.operator.change(at, &format!("policy {NAMESPACE} {options}")).await?;
        self.operator.change(at, &format!("policy {OTHER_NAMESPACE} {options}")).await
    }

    pub(super) async fn add_voter(&self, at: &Member, voter: &Member) -> CallResult {
        let who = if voter.is_witness() { format!("--witness {}", voter.address()) } else { voter.name.into() };
        self.operator.change(at, &format!("quorum add {who}")).await
    }

    async fn add_spare_cluster(&self, at: &Member) -> CallResult {
        let spare = self.members.iter().find(|it| it.standing.get() == Standing::Spare && !it.is_witness());
        let spare = spare.ok_or("there is no spare machine")?;
        spare.standing.set(Standing::InTransition);
        spare.start();
        self.owe(Unfinished::AddCluster(spare.index));
        sleep(BOOT).await;
        self.add_cluster(at, spare).await
    }

    pub(super) async fn add_cluster(&self, at: &Member, new: &Member) -> CallResult {
        let line = format!("cluster add {}", new.address());
        match self.operator.change(at, &line).await {
            Err(refusal) if refusal.contains("--coalesce") => {
                self.unite(at).await?;
                self.operator.change(at, &format!("placement {NAMESPACE} --coalesce")).await?;
                self.operator.change(at, &line).await?;
            }
            result => result?,
        }
        self.set_standing(new, Standing::Present);
        Ok(())
    }

    /// Replicates the namespace to every cluster again. A refusal says what that takes if the namespace was ever split.
    pub(super) async fn add_to_namespace(&self, at: &Member) -> CallResult {
        match self.set_clusters(at, self.clusters()).await {
            Err(refusal) if refusal.contains("--coalesce") => {
                self.unite(at).await?;
                self.operator.change(at, &format!("placement {NAMESPACE} --coalesce")).await?;
                self.set_clusters(at, self.clusters()).await
            }
            result => result,
        }
    }

    /// Leaves as many clusters as the deployment needs for its quorum.
    async fn begin_retirement(&self, old: &Member, manner: Manner) -> CallResult {
        let needed = if self.plan.layout.has_quorum() && !self.plan.layout.has_witness() { 3 } else { 2 };
        if self.clusters().count() <= needed {
            self.add_spare_cluster(old).await?;
        }
        self.set_standing(old, Standing::InTransition);
        if manner == Manner::Forced {
            old.demolish();
        }
        self.owe(Unfinished::Retire(old.index));
        self.retire(old).await
    }

    pub(super) async fn retire(&self, old: &Member) -> CallResult {
        let (heir, operator, name) = (self.any_cluster_but(old), &self.operator, old.name);
        if old.standing.get() == Standing::Gone {
            // There may be nothing left to evacuate.
            let _refused = operator.change(heir, &format!("evacuate {name} --force --yes")).await;
            return operator.change(heir, &format!("cluster retire {name} --force --yes")).await;
        }
        // `cluster move` asks for this if the namespace is split.
        self.unite(heir).await?;
        operator.change(heir, &format!("cluster move {name} --to {}", heir.name)).await?;
        operator.change(heir, &format!("cluster retire {name} --yes")).await
    }

    /// The runbook's "A lost database without a backup".
    async fn rebuild(&self, lost: &Member) -> CallResult {
        let (at, name) = (self.any_cluster_but(lost), lost.name);
        self.ledger.note(format!("{name} loses its database"));
        lost.lose_database();
        lost.start();
        sleep(2 * PAUSE).await;
        // There may be nothing to evacuate.
        let _refused = self.operator.change(at, &format!("evacuate {name} --force --yes")).await;
        self.replace(at, &[lost]).await?;
        self.operator.change(at, &format!("failback {name}")).await
    }

    /// The runbook says: if the command is interrupted, run it again.
    pub(super) async fn replace(&self, at: &Member, lost: &[&Member]) -> CallResult {
        lost.iter().for_each(|it| self.owe(Unfinished::Replace(it.index)));
        let line = format!("cluster replace {} --yes", Vec::from_iter(lost.iter().map(|it| it.name)).join(" "));
        match self.operator.change(at, &line).await {
            Err(refusal) if refusal.contains("fail it over to one cluster first") => {
                let without = String::from_iter(lost.iter().map(|it| format!(" --without {}", it.name)));
                self.operator.change(at, &format!("failover {NAMESPACE} --to {}{without}", at.name)).await?;
                self.operator.change(at, &line).await
            }
            result => result,
        }
    }

    /// Moves all IDs to one cluster, as some commands demand before they change anything.
    async fn unite(&self, to: &Member) -> CallResult {
        self.operator.change(to, &format!("failover {NAMESPACE} --to {}", to.name)).await
    }

    async fn restore(&self, cluster: &Member, backup: Backup) -> CallResult {
        let restore = async {
            cluster.restore(backup);
            cluster.start();
            Ok(())
        };
        self.operator.change_by(&format!("{} is restored from {backup:?}", cluster.name), restore).await
    }

    async fn lose_majority(&self, survivor: &Member, databases: Databases) {
        self.ledger.note(format!("all members but {} crash; their databases: {databases:?}", survivor.name));
        for lost in self.members.iter().filter(|it| it.is_present() && it.index != survivor.index) {
            match databases {
                Databases::Kept => lost.crash(),
                Databases::Lost => lost.lose_database(),
            }
        }
        sleep(2 * PAUSE).await;
    }

    async fn maintain(&self, at: &Member) -> CallResult {
        if self.plan.processes == Processes::Two {
            self.operator.change(at, &format!("cluster drain {}-1", at.name)).await?;
            self.operator.change(at, &format!("cluster resume {}-1", at.name)).await?;
        }
        self.operator.change(at, "upgrade finalize").await
    }
}

fn options(ids: Ids) -> String {
    match ids {
        Ids::All => String::new(),
        Ids::Prefix => format!(" --prefix {PREFIX}"),
        Ids::Percentage => " --percent 40".into(),
    }
}

/// The options of a drill. It cannot select by prefix.
fn drill(to: &Member, ids: Ids) -> String {
    let percentage = if ids == Ids::All { "" } else { " --percent 40" };
    format!("{NAMESPACE} --to {} --stay 4s{percentage}", to.name)
}

fn counter(procedure: Procedure) -> &'static str {
    match procedure {
        Procedure::FailOver(..) => "procedure: fail over",
        Procedure::Evacuate(_) => "procedure: evacuate",
        Procedure::Canary(_) => "procedure: canary",
        Procedure::Drill(_) => "procedure: drill",
        Procedure::ScheduleDrill(..) => "procedure: schedule a drill",
        Procedure::Coalesce => "procedure: coalesce",
        Procedure::SetPolicy(_) => "procedure: set a policy",
        Procedure::SetGroup | Procedure::DeleteGroup => "procedure: change a group",
        Procedure::Pause => "procedure: pause",
        Procedure::RemoveVoter(_) => "procedure: remove a voter",
        Procedure::RemoveFromNamespace => "procedure: change the clusters",
        Procedure::AddCluster => "procedure: add a cluster",
        Procedure::Retire(..) => "procedure: retire a cluster",
        Procedure::Replace(_) => "procedure: replace a cluster",
        Procedure::Restore(..) => "procedure: restore",
        Procedure::RestoreTwice(..) => "procedure: restore twice",
        Procedure::LoseMajority(_) => "procedure: lose the majority",
        Procedure::Rebuild(_) => "procedure: rebuild the quorum",
        Procedure::RestoreAll => "procedure: restore every cluster",
        Procedure::FollowAdvice => "procedure: follow advice",
        Procedure::ChangeWorkflows => "procedure: change workflows",
        Procedure::ChangeSettings => "procedure: change settings",
        Procedure::SoftDelete => "procedure: soft-delete",
        Procedure::Rewind => "procedure: rewind",
        Procedure::Maintain => "procedure: maintain",
    }
}

/// Between two steps that an operator does not take at once.
const PAUSE: Duration = Duration::from_secs(3);

/// How long the operator waits for a new machine.
const BOOT: Duration = Duration::from_secs(2);
