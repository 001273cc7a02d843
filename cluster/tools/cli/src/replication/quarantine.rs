//! `meridian replication quarantine`: lists, retries and skips replication tasks that could not be applied.

use std::{fmt, fs, io::Read as _, path::PathBuf};

use os::Failed;
use proto::meridian::quarantine::{
    v1 as wire,
    v1::{
        Action, ListQuarantinedRequest, RetryQuarantinedRequest, SkipQuarantinedRequest, TaskName,
        quarantine_service_client::QuarantineServiceClient,
    },
};
use serde::Deserialize;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    replication::quarantine_output::show,
    replication::quarantine_output::{ActionResult, Listing, Outcome, Task},
};

/// Replication tasks that could not be applied are quarantined. Later tasks for the same run wait behind them.
#[derive(Debug, clap::Subcommand)]
pub enum Quarantine {
    /// List quarantined tasks with the reason, the time of quarantine and the number of attempts.
    List(List),
    /// Show tasks and the events that they carry.
    Show(TaskSelection),
    /// Retry tasks now.
    Retry(TaskSelection),
    /// Discard tasks without applying them. Their events are lost unless they are requested from the peer again.
    Skip(TaskSelection),
}

/// Options for listing quarantined tasks.
#[derive(Debug, clap::Args)]
pub struct List {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    address: Address,
}

/// Filters. A task must match all of them.
#[derive(Clone, Debug, Default, clap::Args)]
struct Filter {
    /// Only tasks of this namespace.
    #[arg(short, long)]
    namespace: Option<String>,
    /// Only tasks of this workflow.
    #[arg(short, long, value_name = "ID")]
    workflow_id: Option<String>,
    /// Only tasks of this run.
    #[arg(short, long, value_name = "ID")]
    run_id: Option<String>,
    /// Only tasks received from this cluster.
    #[arg(short, long)]
    cluster: Option<String>,
}

/// Selects the tasks to act on.
#[derive(Debug, clap::Args)]
pub struct TaskSelection {
    /// Tasks to act on, as shown in a listing: SHARD-TASK.
    #[arg(long = "task", value_name = "SHARD-TASK", value_parser = parse)]
    named: Vec<TaskName>,
    /// Tasks to act on, as positional arguments.
    #[arg(value_name = "SHARD-TASK", value_parser = parse)]
    tasks: Vec<TaskName>,
    /// Read the tasks from a JSON listing; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
    /// Show what would be done, without changing anything.
    #[arg(long, visible_alias = "plan")]
    dry_run: bool,
    /// Act on all tasks that currently match the filters. Without this flag, filters only show the matching tasks.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    address: Address,
}

impl Quarantine {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::List(list) => {
                let mut client = Client::connect(&list.address).await?;
                let tasks = client.list(&list.filter, &[]).await?;
                Listing { tasks, details: false }.write(output)
            }
            Self::Show(act) => {
                let mut client = Client::connect(&act.address).await?;
                let tasks = client.list(&act.filter, &act.names()?).await?;
                Listing { tasks, details: true }.write(output)
            }
            Self::Retry(act) => act.execute(Verb::Retry).await?.write(output),
            Self::Skip(act) => act.execute(Verb::Skip).await?.write(output),
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verb {
    Retry,
    Skip,
}

impl TaskSelection {
    /// The explicitly named tasks, without duplicates.
    fn names(&self) -> Result<Vec<TaskName>, Failed> {
        let mut names = [self.named.as_slice(), &self.tasks].concat();
        if let Some(file) = &self.from {
            names.extend(read(file)?);
        }
        let mut seen = std::collections::BTreeSet::new();
        names.retain(|name| seen.insert((name.shard_id, name.task_id)));
        Ok(names)
    }

    /// Act on the named tasks. Filters alone need `--yes`, and then select exactly the tasks that currently match.
    async fn execute(&self, verb: Verb) -> Result<ActionResult, Failed> {
        let named = self.names()?;
        let mut client = Client::connect(&self.address).await?;
        let is_filtered = self.filter.is_some();
        if named.is_empty() && !is_filtered {
            return Err(Failed("specify tasks as `list` shows them, or a filter".into()));
        }
        let mut names = named.clone();
        if is_filtered {
            let matching = client.list(&self.filter, &named).await?;
            let matching: Vec<TaskName> = matching.iter().filter_map(|task| parse(&task.task).ok()).collect();
            if let Some(other) = named.iter().find(|name| !matching.contains(name)) {
                return Err(Failed(format!("task {} does not match the filters; nothing was done", show(other))));
            }
            names = matching;
        }
        if names.is_empty() {
            return Ok(ActionResult { dry_run: self.dry_run, outcomes: Vec::new() });
        }
        // Tasks that the operator has neither named nor confirmed are only shown.
        let dry_run = self.dry_run || named.is_empty() && !self.yes;
        let outcomes = client.act(verb, names, dry_run).await?;
        Ok(ActionResult { dry_run, outcomes })
    }
}

impl Filter {
    fn is_some(&self) -> bool {
        [&self.namespace, &self.workflow_id, &self.run_id, &self.cluster].into_iter().any(Option::is_some)
    }
}

struct Client<'a> {
    address: &'a Address,
    service: QuarantineServiceClient<Connection>,
}

impl<'a> Client<'a> {
    async fn connect(address: &'a Address) -> Result<Self, Failed> {
        Ok(Self { address, service: QuarantineServiceClient::new(address.connect().await?) })
    }

    async fn list(&mut self, filter: &Filter, tasks: &[TaskName]) -> Result<Vec<Task>, Failed> {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let mut request = ListQuarantinedRequest {
            namespace: text(&filter.namespace),
            workflow_id: text(&filter.workflow_id),
            run_id: text(&filter.run_id),
            cluster_name: text(&filter.cluster),
            tasks: tasks.to_vec(),
            ..Default::default()
        };
        let mut found = Vec::new();
        loop {
            let page = self.service.list_quarantined(request.clone()).await;
            let page = page.map_err(|status| self.address.failed("list quarantined tasks", &status))?.into_inner();
            found.extend(page.tasks.into_iter().map(Task::from));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn act(&mut self, verb: Verb, tasks: Vec<TaskName>, dry_run: bool) -> Result<Vec<Outcome>, Failed> {
        let failed = |doing, status| self.address.failed(doing, &status);
        let outcomes = match verb {
            Verb::Retry => {
                let response = self.service.retry_quarantined(RetryQuarantinedRequest { tasks, dry_run }).await;
                response.map_err(|status| failed("retry tasks", status))?.into_inner().outcomes
            }
            Verb::Skip => {
                let response = self.service.skip_quarantined(SkipQuarantinedRequest { tasks, dry_run }).await;
                response.map_err(|status| failed("skip tasks", status))?.into_inner().outcomes
            }
        };
        Ok(outcomes.into_iter().map(Outcome::from).collect())
    }
}

fn parse(text: &str) -> Result<TaskName, String> {
    let parts = text.split_once('-').and_then(|(shard, task)| Some((shard.parse().ok()?, task.parse().ok()?)));
    let (shard_id, task_id) = parts.ok_or_else(|| format!("{text:?} is not a task name: expected SHARD-TASK"))?;
    Ok(TaskName { shard_id, task_id })
}

/// The part of a JSON listing that `--from` reads.
#[derive(Deserialize)]
struct SavedListing {
    tasks: Vec<SavedTask>,
}

#[derive(Deserialize)]
struct SavedTask {
    task: String,
}

fn read(file: &PathBuf) -> Result<Vec<TaskName>, Failed> {
    let named = file.display();
    let unreadable = |error: &dyn fmt::Display| Failed(format!("cannot read {named}: {error}"));
    let bytes = match file.to_str() {
        Some("-") => {
            let mut bytes = Vec::new();
            std::io::stdin().lock().read_to_end(&mut bytes).map(|_| bytes)
        }
        _ => fs::read(file),
    };
    let text = config::decode_text(bytes.map_err(|error| unreadable(&error))?);
    let text = text.map_err(|problem| Failed(format!("cannot read {named}: it {problem}")))?;
    let listing: SavedListing = serde_json::from_str(&text).map_err(|error| unreadable(&error))?;
    listing.tasks.iter().map(|task| parse(&task.task).map_err(Failed)).collect()
}

impl From<wire::Outcome> for Outcome {
    fn from(outcome: wire::Outcome) -> Self {
        let action = match outcome.action() {
            Action::Tried => "tried",
            Action::Waits => "waits",
            Action::Skipped => "skipped",
            Action::NotThere => "not-there",
            Action::Unspecified => "unknown",
        };
        Self {
            task: outcome.name.as_ref().map(show).unwrap_or_default(),
            action,
            behind: outcome.behind.as_ref().map(show),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_named_by_its_shard_and_number() {
        let name = TaskName { shard_id: 4, task_id: 16_777_300 };
        assert_eq!(parse("4-16777300"), Ok(name));
        assert_eq!(show(&name), "4-16777300");
        for text in ["", "4", "4-", "-1", "x-1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_listing_is_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("listing.json");
        fs::write(&file, r#"{"tasks": [{"task": "1-5", "cause": "x"}, {"task": "2-7"}]}"#).unwrap();
        let act = TaskSelection {
            named: vec![TaskName { shard_id: 2, task_id: 7 }],
            tasks: Vec::new(),
            from: Some(file.clone()),
            filter: Filter::default(),
            dry_run: false,
            yes: false,
            address: Address::from("h:1"),
        };
        let names: Vec<_> = act.names().unwrap().iter().map(show).collect();
        assert_eq!(names, ["2-7", "1-5"], "each once");
        // PowerShell saves redirected output as UTF-16.
        let text = format!("\u{feff}{}", fs::read_to_string(&file).unwrap());
        let wide = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        fs::write(&file, wide).unwrap();
        assert_eq!(Vec::from_iter(act.names().unwrap().iter().map(show)), names);
        fs::write(&file, "{}").unwrap();
        assert!(act.names().unwrap_err().to_string().starts_with("cannot read "));
    }
}
