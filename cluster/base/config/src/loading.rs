//! Loads each kind of configuration file.

use std::{collections::BTreeMap, path::Path};

use crate::{
    Config, Notice, Origin, Policy, Services, TlsClient, Witness,
    encoding::decode_text,
    file::{LoadError, load_as, read},
    parse, parse_policies, parse_witness,
    report::Report,
    section::Section,
    yaml,
};

/// Reads and validates the configuration file at `path`. `services` are the services of this process in a multi-process
/// cluster; `None` means that it is the whole cluster.
///
/// # Errors
///
/// See [`LoadError`]. Nothing but this file was opened, and nothing was changed.
pub fn load(path: &Path, services: Option<Services>) -> Result<(Config, Vec<Notice>), LoadError> {
    let (mut config, notices) = load_as(path, |text| parse(text, services))?;
    // A pipe cannot be read a second time.
    config.tls.origin = path.is_file().then(|| Origin::Cluster(path.to_owned(), services));
    Ok((config, notices))
}

/// Reads and validates the configuration file of a witness.
///
/// # Errors
///
/// See [`LoadError`].
pub fn load_witness(path: &Path) -> Result<(Witness, Vec<Notice>), LoadError> {
    let (mut witness, notices) = load_as(path, parse_witness)?;
    witness.tls.origin = path.is_file().then(|| Origin::Witness(path.to_owned()));
    Ok((witness, notices))
}

/// The settings about other members that take effect without a restart.
#[derive(Debug)]
pub struct Members {
    /// `global.tls.remoteClusters`.
    pub remote_clusters: BTreeMap<String, TlsClient>,
    /// `witness.members`; empty for a cluster.
    pub admitted: Vec<String>,
}

/// Reads the configuration file of a running process again.
///
/// # Errors
///
/// See [`LoadError`].
pub fn load_members(origin: &Origin) -> Result<Members, LoadError> {
    let (tls, admitted) = match origin {
        Origin::Cluster(path, services) => (load(path, *services)?.0.tls, Vec::new()),
        Origin::Witness(path) => load_witness(path).map(|(witness, _)| (witness.tls, witness.members))?,
    };
    Ok(Members { remote_clusters: tls.remote_clusters, admitted })
}

/// Reads and validates a file of failover policies.
///
/// # Errors
///
/// See [`LoadError`].
pub fn load_policies(path: &Path) -> Result<(Vec<Policy>, Vec<Notice>), LoadError> {
    load_as(path, parse_policies)
}

/// Whether the file at `path` is a witness's configuration, valid or not.
#[must_use]
pub fn is_witness_file(path: &Path) -> bool {
    let mut report = Report::default();
    let root = read(path).ok().and_then(|bytes| yaml::parse(&decode_text(bytes).ok()?, &mut report));
    let root = root.as_ref().and_then(|root| Section::root(root, &mut report));
    root.is_some_and(|mut root| root.has("witness") && !root.has("clusterMetadata"))
}
