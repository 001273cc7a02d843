//! Damages a run in the SQLite file of a stopped cluster.

use std::{path::Path, sync::Arc};

use environment::Spawner;
use integrity::damage::{Damage, inflict};
use replicator_types::{
    ids::{RunKey, WorkflowKey, shard_of},
    io::{Load, Loaded},
};
use scenario::Harm;
use store::{Failed, Store, copy, copy::CopyableStore, sqlite};

/// `backup`: a file that has the run as it was before, for a rollback.
pub(crate) async fn damage(database: &Path, wanted: &scenario::Damage, backup: Option<&Path>) -> Result<(), Failed> {
    let spawn: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
    let store = sqlite::open(&sqlite::Location::File(database.into()), &spawn).await?;
    // Opening a backup would change it.
    let (copy, mut earlier) = (database.with_extension("db-earlier"), None);
    if let Some(backup) = backup.filter(|_| wanted.how == Harm::RollBack) {
        std::fs::copy(backup, &copy).map_err(|error| Failed(format!("cannot read the backup: {error}")))?;
        earlier = Some(sqlite::open(&sqlite::Location::File(copy.clone()), &spawn).await?);
    }
    let damaged = damage_first(&store, wanted, earlier.as_ref().map(|it| it as &dyn Store)).await;
    store.close().await;
    if let Some(earlier) = earlier {
        earlier.close().await;
        _ = std::fs::remove_file(copy);
    }
    damaged
}

async fn damage_first(
    store: &dyn CopyableStore,
    wanted: &scenario::Damage,
    earlier: Option<&dyn Store>,
) -> Result<(), Failed> {
    let ((shard_count, _), ranges) = (copy::shards_of(store).await?, store.inventory().await?.shards);
    let mut runs = Vec::new();
    for namespace in store.namespaces().await?.namespaces {
        let all = store.scan(namespace.id, None, MAX_RUNS).await?.into_iter();
        runs.extend(all.filter(|it| wanted.workflow.as_ref().is_none_or(|id| it.workflow.as_str() == id)).map(|it| {
            let workflow = WorkflowKey { namespace: namespace.id, workflow: it.workflow };
            (!integrity::damage::is_open(it.state), RunKey { workflow, run: it.run })
        }));
    }
    runs.sort();
    for (_, run) in runs {
        let shard = shard_of(run.workflow.namespace, &run.workflow.workflow, shard_count);
        let damage = match (wanted.how, earlier) {
            (Harm::ChangeRecord, _) => Damage::ChangeRecord,
            (Harm::ChangeItem, _) => Damage::ChangeItem,
            (Harm::ChangeEvents, _) => Damage::ChangeEvents,
            (Harm::DropItem, _) => Damage::DropItem,
            (Harm::DropTask, _) => Damage::DropTask,
            (Harm::RollBack, None) => break,
            (Harm::RollBack, Some(earlier)) => match earlier.load(shard, Load::Run(run.clone())).await {
                Loaded::Run(Some(stored)) => Damage::RollBack(stored),
                _ => continue,
            },
        };
        if inflict(store, (shard, ranges.get(&shard).map(|(range, _)| *range).unwrap_or_default()), &run, damage)
            .await?
        {
            return Ok(());
        }
    }
    Err(Failed(format!("{} has no run that can be damaged that way", wanted.cluster)))
}

/// Of each namespace.
const MAX_RUNS: usize = 100_000;
