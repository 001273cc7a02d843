//! `meridian import`: copies a namespace through Temporal's public API, or loads histories from files.

use std::{fs, path::PathBuf, time::Duration};

use os::Failed;
use procedures::migration::import;
use reports::time;

use super::connecting::{Source, connect_to_meridian};
use crate::{CommandResult as _, Output, connection::Address};

/// Copy a namespace from Temporal through its public API, or load histories from files.
///
/// With --from, the namespace runs nothing here until a pass with --activate. Each pass copies what has changed since the
/// last. Stop the clients and workers of Temporal before that one. A pass after it adds the runs that Temporal has listed
/// late. Nothing is written to Temporal.
#[derive(Debug, clap::Args)]
pub struct Import {
    /// The namespace. For files it must exist; otherwise it is created.
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// A history, as `temporal workflow show -o json` or the Web UI writes it. An open run is paused until --activate.
    #[arg(long, value_name = "FILE", required_unless_present = "from", conflicts_with = "from")]
    file: Option<PathBuf>,
    /// The workflow id for the file's run, instead of the one in its history.
    #[arg(long, value_name = "ID", conflicts_with = "from")]
    workflow_id: Option<String>,
    /// Make this the last pass: start running the workflows, and create the schedules. With --file, let the run go on.
    #[arg(long)]
    activate: bool,
    /// Activate the namespace although something is not carried.
    #[arg(long, requires = "activate", conflicts_with = "file")]
    force: bool,
    /// Do without the settings that the caller may not read, such as those of Temporal Cloud's operator service.
    #[arg(long, conflicts_with = "file")]
    skip_denied: bool,
    /// Activate only once Temporal's list has shown no new open run for this long. Choose more than its visibility lags.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    settle: Duration,
    /// How long to wait for that.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time::parse)]
    patience: Duration,
    #[command(flatten)]
    address: Address,
    #[command(flatten)]
    source: Source,
}

impl Import {
    /// Run one pass, or load the file.
    ///
    /// # Errors
    ///
    /// [`Failed`]. A run is stored whole or not at all.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let Self { activate, force, skip_denied, settle, patience, .. } = *self;
        let import = import::Import {
            namespace: self.namespace.clone(),
            activate,
            force,
            skip_denied,
            settle,
            patience,
            pace: self.source.pace(),
        };
        if let Some(file) = &self.file {
            let json =
                fs::read(file).map_err(|error| Failed(format!("--file: cannot read {}: {error}", file.display())))?;
            let meridian = connect_to_meridian(&self.address).await?;
            return import.load(&meridian, file, json, self.workflow_id.clone()).await?.write(output);
        }
        let meridian = connect_to_meridian(&self.address).await?;
        let imported = import.run(self.source.connect(Some(&self.namespace)).await?, meridian).await?;
        imported.write(output)?;
        match activate && !imported.is_active {
            true => Err(Failed(
                "the namespace was not activated, because something is not carried; --force accepts that".into(),
            )),
            false => Ok(()),
        }
    }
}
