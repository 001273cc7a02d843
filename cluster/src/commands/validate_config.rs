//! `meridian validate-config`: checks whether a server would start with a configuration file.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use authorization::{ApiKeys, ClusterTokens};
use cli::{CommandResult, Output};
use config::{LoadError, Notice, Problem};
use network::{access_control, security::Security};
use os::Failed;
use reports::text::Text;
use serde::Serialize;

use super::{no_auth::NoAuth, server::ServiceSelection};
use crate::dynamic::DynamicConfig;

/// Validate a configuration file without starting a server.
#[derive(Debug, clap::Args)]
pub struct ValidateConfig {
    /// Configuration file to validate.
    file: PathBuf,
    #[command(flatten)]
    services: ServiceSelection,
    #[command(flatten)]
    no_auth: NoAuth,
}

/// The result of validating a file.
#[derive(Debug, Serialize)]
pub(crate) struct Findings {
    file: Text,
    valid: bool,
    /// Errors that must be fixed.
    problems: Vec<Finding>,
    /// Settings that have no effect.
    notices: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Finding {
    /// The validated file, or the dynamic configuration file that it references.
    file: Text,
    /// The line of the key, if known.
    line: Option<u32>,
    path: Text,
    text: Text,
}

impl ValidateConfig {
    /// Validates the file.
    ///
    /// # Errors
    ///
    /// [`Failed`] if a server would not start with the file.
    pub fn run(&self, output: Output) -> Result<(), Failed> {
        let findings = self.check()?;
        findings.write(output)?;
        match findings.problems.len() {
            0 => Ok(()),
            1 => Err(Failed(format!("{} has a problem that must be fixed", findings.file))),
            count => Err(Failed(format!("{} has {count} problems that must be fixed", findings.file))),
        }
    }

    fn check(&self) -> Result<Findings, Failed> {
        let file = self.file.display().to_string().into();
        let mut findings = Findings { file, valid: false, problems: Vec::new(), notices: Vec::new() };
        let checked = match config::is_witness_file(&self.file) {
            true => self.check_witness(&mut findings),
            false => self.check_cluster(&mut findings),
        };
        match checked {
            Ok(()) => {}
            Err(LoadError::Refused { problems, .. }) => findings.add(&self.file, problems, Vec::new()),
            Err(error @ LoadError::Unreadable { .. }) => return Err(Failed(error.to_string())),
        }
        findings.valid = findings.problems.is_empty();
        Ok(findings)
    }

    fn check_cluster(&self, findings: &mut Findings) -> Result<(), LoadError> {
        let (config, mut notices) = config::load(&self.file, self.services.get())?;
        let mut problems = config.exposures(self.no_auth.strangers());
        problems.extend(Security::load(&config).err().unwrap_or_default());
        notices.extend(unrecognisable(&config.tls, &config.cluster.name, &config.cluster.rpc_address));
        problems.extend(access_control::guard(&config).err());
        problems.extend(access_control::secrets::load::<ClusterTokens>(&config.cluster_tokens).err());
        problems.extend(access_control::secrets::load::<ApiKeys>(&config.temporal_api_keys).err());
        findings.add(&self.file, problems, notices);
        if let Some(dynamic) = &config.dynamic {
            let (problems, notices) = match DynamicConfig::load(&config) {
                Ok(loaded) => (Vec::new(), loaded.notices),
                Err(problems) => (problems, Vec::new()),
            };
            findings.add(&dynamic.path, problems, notices);
        }
        Ok(())
    }

    fn check_witness(&self, findings: &mut Findings) -> Result<(), LoadError> {
        let (witness, mut notices) = config::load_witness(&self.file)?;
        let mut problems = witness.exposures(self.no_auth.strangers());
        problems.extend(Security::of(&witness.tls, None).err().unwrap_or_default());
        notices.extend(unrecognisable(&witness.tls, &witness.name, &witness.rpc_address));
        problems.extend(access_control::secrets::load::<ClusterTokens>(&witness.cluster_tokens).err());
        findings.add(&self.file, problems, notices);
        Ok(())
    }
}

/// The certificates that a member presents to its peers, and by which the peers would not recognise it.
fn unrecognisable(settings: &config::Tls, name: &str, address: &str) -> Vec<Notice> {
    let presented = settings.remote_clusters.values().filter_map(|client| Some(&client.identity.as_ref()?.certificate));
    let notices = presented.filter_map(|certificate| {
        let names = tls::Names::read(certificate).filter(|names| !names.are_of_member(name, address))?;
        let text =
            format!("is for {}: no peer recognises {name} by it, because it lacks the name {name}", names.list());
        Some(Notice { path: certificate.path.clone(), text, line: None })
    });
    notices.collect()
}

impl Findings {
    /// Adds the findings for one file.
    fn add(&mut self, file: &Path, problems: Vec<Problem>, notices: Vec<Notice>) {
        let file = Text::from(file.display().to_string());
        let finding = |line, path: String, text: String| Finding {
            file: file.clone(),
            line,
            path: path.into(),
            text: text.into(),
        };
        self.problems.extend(problems.into_iter().map(|found| finding(found.line, found.path, found.text)));
        self.notices.extend(notices.into_iter().map(|found| finding(found.line, found.path, found.text)));
    }

    /// Writes one line per finding, prefixed with its file if that is not the validated one.
    fn list(&self, f: &mut fmt::Formatter<'_>, kind: &str, all: &[Finding]) -> fmt::Result {
        all.iter().try_for_each(|found| {
            let file = if found.file == self.file { String::new() } else { format!("{}: ", found.file) };
            writeln!(f, "  {kind:<8} {file}{found}")
        })
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.file, if self.valid { "a server can start with it" } else { "refused" })?;
        self.list(f, "problem", &self.problems)?;
        self.list(f, "notice", &self.notices)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, path, text, .. } = self;
        if let Some(line) = line {
            write!(f, "line {line}: ")?;
        }
        if path.as_str().is_empty() { text.fmt(f) } else { write!(f, "{path}: {text}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings() -> Findings {
        let finding = |line, path: &str, text: &str| {
            let file = if path == "frontend.rps" { "limits.yaml" } else { "a.yaml" };
            Finding { file: file.into(), line, path: path.into(), text: text.into() }
        };
        Findings {
            file: "a.yaml".into(),
            valid: false,
            problems: vec![finding(None, "", "is not UTF-8 text"), finding(Some(3), "log.level", "is \"loud\"")],
            notices: vec![finding(Some(7), "frontend.rps", "has no effect")],
        }
    }

    #[test]
    fn text() {
        let expected = "a.yaml: refused\n  problem  is not UTF-8 text\n  problem  line 3: log.level: is \
                        \"loud\"\n  notice   limits.yaml: line 7: frontend.rps: has no effect\n";
        assert_eq!(findings().render(Output::Text), expected);
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&findings().render(Output::Json)).unwrap();
        assert_eq!(value["valid"], false);
        assert_eq!(
            value["problems"][1],
            serde_json::json!({"file": "a.yaml", "line": 3, "path": "log.level", "text": "is \"loud\""})
        );
    }

    #[test]
    fn files() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.yaml");
        let command =
            ValidateConfig { file: file.clone(), services: ServiceSelection::default(), no_auth: NoAuth::default() };
        let failed = command.check().unwrap_err().to_string();
        assert!(failed.starts_with(&format!("{}: ", file.display())), "{failed}");
        std::fs::write(&file, "log: {level: loud}").unwrap();
        let findings = command.check().unwrap();
        assert!(
            !findings.valid && findings.problems.iter().any(|found| found.path.as_str() == "log.level"),
            "{findings}"
        );

        let limits = directory.path().join("limits.yaml");
        let text = include_str!("../../../deploy/cluster-a.yaml");
        std::fs::write(&file, format!("{text}\ndynamicConfigClient: {{filepath: {}}}", limits.display())).unwrap();
        let check = |text: &str, is_valid, expected: &str| {
            std::fs::write(&limits, text).unwrap();
            let findings = command.check().unwrap();
            let expected = expected.replace("FILE", &limits.display().to_string());
            assert_eq!((findings.valid, findings.to_string().contains(&expected)), (is_valid, true), "{findings}");
        };
        let rps = "frontend.namespaceRPS:\n- value: 5\n";
        check(
            &format!("{rps}  constraint: {{namespace: a}}"),
            false,
            "  problem  FILE: line 3: frontend.namespaceRPS[0].constraint: is not a known key; is constraints meant?\n",
        );
        check(
            "limit.maxIDLength: [{value: 2000}]",
            true,
            "  notice   FILE: line 1: limit.maxIDLength[0].value: is 2000 and is clamped to the maximum, 1000",
        );
    }
}
