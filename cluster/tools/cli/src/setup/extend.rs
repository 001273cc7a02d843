//! `meridian extend`: the folder of a further region or witness, and its entries in the other folders.
//!
//! The configurations of the other places may have been edited. So lines are inserted into them, and nothing else changes.

use std::path::PathBuf;

use config::Config;
use os::Failed;
use replicator_types::command_line::CommandLine;

use super::{
    contents::NewRegion,
    deployment::{AuthorityKey, Deployment},
    files::{Folders, read},
    place::Place,
    record::{OPERATOR, Role},
};
use crate::{CommandResult, Output};

/// Prepare a further region or witness in the folders that `meridian init` wrote. No server is called.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("place").required(true))]
pub struct Extend {
    /// The folder of `meridian init`.
    folder: PathBuf,
    /// The new cluster, as for `meridian init`.
    #[arg(long, group = "place", value_name = "NAME=HOST:PORT", value_parser = Place::parse)]
    region: Option<Place>,
    /// The new witness.
    #[arg(long, group = "place", value_name = "NAME=HOST:PORT", value_parser = Place::parse)]
    witness: Option<Place>,
    /// The database of the region: a postgres:// or mysql:// URL, or a SQLite file, relative to the working directory.
    /// [default: meridian.db in its folder]
    #[arg(long, value_name = "NAME=URL", conflicts_with = "witness")]
    store: Option<String>,
    #[command(flatten)]
    key: AuthorityKey,
}

impl Extend {
    /// Write the files.
    ///
    /// # Errors
    ///
    /// [`Failed`]. Each file is either replaced or unchanged.
    pub fn run(&self, output: Output) -> Result<(), Failed> {
        let (mut deployment, mut folders) = (Deployment::open(&self.folder)?, Folders::default());
        let new = self.region.as_ref().or(self.witness.as_ref()).expect("the parser requires one");
        let had_quorum = 3 <= deployment.record.places().count();
        let region = self.add_to_record(&mut deployment, new)?;
        let (record, authority) = (&deployment.record, deployment.authority(&self.key)?);
        let text = record.add_configuration(&mut folders, new, region.as_ref())?;
        deployment.renew(&mut folders, &authority, &new.name, true)?;

        let mut next = Vec::from_iter(authority.warning());
        let own = config::parse(&text, None).ok().map(|(config, _)| config);
        for other in record.places().filter(|it| it.name != new.name) {
            let theirs = add_entries(&deployment, &mut folders, other, new)?;
            if let Some((own, theirs)) = own.as_ref().zip(theirs.as_ref()) {
                next.extend(compare(own, theirs)?);
            }
        }
        for client in record.clients.iter().filter(|_| region.is_some()) {
            match client.role {
                Role::Operator => record.add_identity(&mut folders, &client.name, &deployment.identity(&client.name)?),
                Role::Application | Role::Custom => record.add_proxies(&mut folders, &client.name),
            }
        }

        next.push("1. Copy the files of the running members. The members need no restart.".into());
        next.push(format!("2. Copy and start {}: {}", new.name, record.start_command(&new.name)));
        let join = match region {
            Some(_) => CommandLine::new("cluster add").operand(new.address()),
            None => CommandLine::new("quorum add").option("--witness", new.address()),
        };
        let join = join.option("--config-file", deployment.root.join(OPERATOR).join("temporal.toml").display());
        next.push(format!("3. {}", join.option("--profile", &record.regions[0].name)));
        if region.is_some() {
            next.push("4. Copy the files of the applications, and reload their proxies.".into());
        }
        if !had_quorum {
            next.push(
                "There is no quorum yet. Also run `meridian quorum add` for each other cluster, and `meridian policy`."
                    .into(),
            );
        }
        deployment.save(folders, next)?.write(output)
    }

    fn add_to_record(&self, deployment: &mut Deployment, new: &Place) -> Result<Option<NewRegion<'_>>, Failed> {
        let record = &mut deployment.record;
        let ports =
            [new.port, new.http_port, new.metrics_port].into_iter().take(if self.region.is_some() { 3 } else { 1 });
        let ports = Vec::from_iter(ports);
        let is_in_the_way =
            |it: &&Place| it.shares_host_with(new) && record.metrics(it).is_some_and(|at| ports.contains(&at.port()));
        if let Some(Place { name, metrics_port, .. }) = record.witnesses.iter().find(is_in_the_way) {
            return Err(Failed(format!("port {metrics_port} of {} has the metrics of witness {name}", new.host)));
        }
        if self.region.is_some() { &mut record.regions } else { &mut record.witnesses }.push(new.clone());
        record.check().map_err(Failed)?;
        record.last_failover_version = record.last_failover_version.saturating_add(self.region.is_some().into());
        let failover_version = record.last_failover_version;
        deployment.require_new(&new.name)?;
        let store = self.store.as_ref().map(|it| it.strip_prefix(&format!("{}=", new.name)));
        let store =
            store.map(|it| it.ok_or_else(|| Failed(format!("--store must be {}=URL", new.name)))).transpose()?;
        Ok(self.region.as_ref().map(|_| NewRegion { store, failover_version }))
    }
}

/// Adds the configuration of `other`, with the entries for `new`. Returns it if it is that of a region.
fn add_entries(
    deployment: &Deployment,
    folders: &mut Folders,
    other: &Place,
    new: &Place,
) -> Result<Option<Config>, Failed> {
    let (record, name, address) = (&deployment.record, &new.name, new.address());
    let is_region = record.is_region(&other.name);
    let file = if is_region { "cluster.yaml" } else { "witness.yaml" };
    let path = deployment.root.join(&other.name).join(file);
    let listed = format!("    - {{name: \"{name}\", address: \"{address}\"}}\n");
    let (list, item) = match (is_region, record.is_region(name)) {
        (true, true) => ("  clusters:", listed),
        (true, false) => ("  witnesses:", listed),
        (false, _) => ("  members:", format!("    - \"{name}\"\n")),
    };
    let mut text = read(&path)?;
    for (key, lines) in [(list, item), ("    remoteClusters:", record.tls_entry(new))] {
        match append(&text, key, &lines) {
            Some(longer) => text = longer,
            // Without the list, a witness admits the quorum's members.
            None if key == "  members:" && !text.contains("members:") => {}
            None => return Err(Failed(format!("{} lacks the line {key:?}; nothing was written", path.display()))),
        }
    }
    let parsed = if is_region {
        config::parse(&text, None).map(|it| Some(it.0))
    } else {
        config::parse_witness(&text).map(|_| None)
    };
    let config = parsed.map_err(|problems| {
        Failed(format!("{} would be invalid: {}; nothing was written", path.display(), problems[0]))
    })?;
    folders.add_secret(&other.name, file, &text);
    Ok(config)
}

/// Appends lines to the block below the line `key`, unless an interrupted command has done so. `None` if there is no such line.
fn append(text: &str, key: &str, new: &str) -> Option<String> {
    let text = if text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") };
    let lines = Vec::from_iter(text.split_inclusive('\n'));
    let start = 1 + lines.iter().position(|line| line.split(" #").next().map(str::trim_end) == Some(key))?;
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let length = lines[start..].iter().take_while(|line| !is_content(line) || indent(key) < indent(line)).count();
    let end = start + lines[start..start + length].iter().rposition(is_content).map_or(0, |last| last + 1);
    let new = if lines[start..end].concat().contains(new) { "" } else { new };
    Some([&lines[..end].concat(), new, &lines[end..].concat()].concat())
}

/// The new region's file follows from the record, so it lacks what was edited into another region's file. Returns a note on that.
fn compare(own: &Config, theirs: &Config) -> Result<Option<String>, Failed> {
    let (new, other) = (&own.cluster.name, &theirs.cluster.name);
    if own.cluster.initial_failover_version == theirs.cluster.initial_failover_version {
        return Err(Failed(format!(
            "{other} has the next initialFailoverVersion; raise last_failover_version in the record"
        )));
    }
    let sections = [
        ("global.authorization", own.authorization == theirs.authorization),
        ("global.audit", own.audit == theirs.audit),
        ("global.notifications", own.notifications == theirs.notifications),
        ("global.clusterTokens", own.cluster_tokens == theirs.cluster_tokens),
        ("archival", own.archival == theirs.archival),
        ("deployment", own.deployment == theirs.deployment),
    ];
    let different = Vec::from_iter(sections.iter().filter(|(_, is_same)| !is_same).map(|(key, _)| *key)).join(", ");
    Ok((!different.is_empty())
        .then(|| format!("First carry these edits of {other}/cluster.yaml over to {new}: {different}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_to_the_end_of_their_block_once() {
        let check = |text: &str, expected: &str| {
            assert_eq!(append(text, "  k:", "    - n\n").as_deref(), Some(expected));
            assert_eq!(append(expected, "  k:", "    - n\n").as_deref(), Some(expected));
        };
        check("  k:\n  l:\n", "  k:\n    - n\n  l:\n");
        check(
            "  k: # why\n    - a\n\n# b\n    - c\n  # l\n  l:\n",
            "  k: # why\n    - a\n\n# b\n    - c\n    - n\n  # l\n  l:\n",
        );
        check("  k:\n    - a", "  k:\n    - a\n    - n\n");
        assert_eq!(append("  k: [a]\n", "  k:", "    - n\n"), None);
    }
}
