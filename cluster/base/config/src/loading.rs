//! Loads each kind of configuration file.

use std::path::Path;

use crate::{
    Config, Notice, Policy, Services, Witness,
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
    load_as(path, |text| parse(text, services))
}

/// Reads and validates the configuration file of a witness.
///
/// # Errors
///
/// See [`LoadError`].
pub fn load_witness(path: &Path) -> Result<(Witness, Vec<Notice>), LoadError> {
    load_as(path, parse_witness)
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
