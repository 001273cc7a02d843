//! `meridian visibility`: manages visibility stores that are separate from the main database.

use std::{fmt, io, io::Write as _, time::Duration};

use os::Failed;
use proto::meridian::visibility::{
    v1 as wire,
    v1::{DescribeRebuildRequest, RebuildVisibilityRequest, visibility_service_client::VisibilityServiceClient},
};
use reports::text::{Text, plural};
use serde::Serialize;

use super::{CommandResult, Output, connection::Address};

/// Commands for managing visibility stores.
#[derive(Debug, clap::Subcommand)]
pub enum Visibility {
    /// Reindex every run in the database, and remove index entries for runs that it does not have. The rebuild runs on
    /// the servers and continues if this command is interrupted.
    Rebuild(Rebuild),
}

/// Options for a rebuild.
#[derive(Debug, clap::Args)]
pub struct Rebuild {
    /// Name of the datastore to rebuild. By default, both visibility stores are rebuilt.
    #[arg(long, value_name = "NAME")]
    index: Option<String>,
    /// Wait for the latest rebuild instead of starting a new one.
    #[arg(long, conflicts_with = "index")]
    attach: bool,
    #[command(flatten)]
    address: Address,
}

#[derive(Debug, Serialize)]
struct RebuildStatus {
    indexes: Vec<Progress>,
}

#[derive(Debug, Serialize)]
struct Progress {
    name: Text,
    written: i64,
    removed: i64,
    shards_left: usize,
    trouble: Option<Text>,
}

impl Visibility {
    /// Start or attach to a rebuild, and wait for it to finish.
    ///
    /// # Errors
    ///
    /// [`Failed`] if the server rejects the request or is unreachable.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let Self::Rebuild(Rebuild { index, attach, address }) = self;
        let failed = |status| address.failed("rebuild visibility", &status);
        let mut client = VisibilityServiceClient::new(address.connect().await?);
        let mut number = None;
        if !attach {
            let request = RebuildVisibilityRequest { index: index.clone().unwrap_or_default() };
            number = Some(client.rebuild_visibility(request).await.map_err(failed)?.into_inner().number);
        }
        let mut last_printed = String::new();
        loop {
            let rebuild = client.describe_rebuild(DescribeRebuildRequest {}).await.map_err(failed)?.into_inner();
            if rebuild.number == 0 {
                return Err(Failed("no rebuild has been started".into()));
            }
            if *number.get_or_insert(rebuild.number) != rebuild.number {
                return Err(Failed("this rebuild was superseded by another one".into()));
            }
            let current = RebuildStatus { indexes: rebuild.indexes.into_iter().map(Progress::of).collect() };
            if current.indexes.iter().all(|index| index.shards_left == 0) {
                return current.write(output);
            }
            if std::mem::replace(&mut last_printed, current.render(Output::Text)) != last_printed {
                let _ = io::stderr().write_all(last_printed.as_bytes());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

impl Progress {
    fn of((name, progress): (String, wire::Progress)) -> Self {
        let wire::Progress { shard_ids, written, removed, trouble } = progress;
        Self {
            name: name.into(),
            written,
            removed,
            shards_left: shard_ids.len(),
            trouble: (!trouble.is_empty()).then(|| trouble.into()),
        }
    }
}

impl fmt::Display for RebuildStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Progress { name, written, removed, shards_left, trouble } in &self.indexes {
            write!(f, "{name}: {} written, {removed} removed, ", plural(*written, "run"))?;
            match (shards_left, trouble) {
                (0, _) => writeln!(f, "done")?,
                (_, None) => writeln!(f, "{} left", plural(*shards_left, "shard"))?,
                (_, Some(trouble)) => writeln!(f, "waiting: {trouble}")?,
            }
        }
        Ok(())
    }
}
