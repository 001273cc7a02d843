//! `meridian doctor`: whether a failover would work, and what to do if not.

use std::{fmt, process::ExitCode, time::Duration};

use os::Failed;
use proto::meridian::doctor::{
    v1 as wire,
    v1::{DiagnoseRequest, Severity, doctor_service_client::DoctorServiceClient},
};
use replicator_types::time::proto_duration;
use reports::{
    backups::LastBackup,
    text::{Text, plural, some_names},
    time,
};
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address};

/// Check whether a failover would work, for every namespace: peers, lag, quarantine, standbys, backlogs, workers,
/// forwarding, quorum, clocks, certificates, settings and drills. Also shows each cluster's last backup. Changes nothing.
/// Exits with 3 if there are warnings, and with 4 if a finding is critical.
#[derive(Debug, clap::Args)]
pub struct Doctor {
    /// Show only the findings that concern this namespace.
    #[arg(short, long)]
    namespace: Option<String>,
    /// How long ago the last passed drill of a namespace may be.
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = time::parse)]
    max_drill_age: Duration,
    /// Warn of each cluster whose last recorded backup is older than this. Without it, backups are only shown.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    max_backup_age: Option<Duration>,
    #[command(flatten)]
    address: Address,
}

/// Findings, the most severe first.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(crate) struct Findings(Vec<Finding>);

#[derive(Debug, Serialize)]
struct Finding {
    severity: &'static str,
    check: Text,
    text: Text,
    advice: Text,
    command: Option<Text>,
    cluster: Option<Text>,
    namespaces: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Diagnosis {
    findings: Findings,
    /// The namespaces that were checked, and those of them that no finding names.
    namespaces: Vec<String>,
    ready: Vec<String>,
    backups: Vec<LastBackup>,
}

impl Doctor {
    /// Print the findings.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let request = DiagnoseRequest { is_brief: false, max_drill_age: Some(proto_duration(self.max_drill_age)) };
        let mut client = DoctorServiceClient::new(self.address.connect().await?);
        let response =
            client.diagnose(request).await.map_err(|status| self.address.failed("make a diagnosis", &status))?;
        let wire::Diagnosis { mut findings, replicated_namespaces: mut namespaces, backups, .. } =
            response.into_inner();
        let backups = Vec::from_iter(backups.into_iter().map(LastBackup::from));
        if let Some(max_age) = self.max_backup_age {
            findings.extend(backups.iter().filter_map(|backup| backup.check(max_age)));
        }
        if let Some(only) = &self.namespace {
            namespaces.retain(|name| name == only);
            if namespaces.is_empty() {
                return Err(Failed(format!("--namespace: this cluster has no replicated namespace {only}")));
            }
            findings.retain(|finding| finding.namespaces.is_empty() || finding.namespaces.contains(only));
        }
        let ready =
            namespaces.iter().filter(|name| findings.iter().all(|it| !it.namespaces.contains(name))).cloned().collect();
        let diagnosis = Diagnosis { findings: Findings::of(findings), namespaces, ready, backups };
        diagnosis.write(output)?;
        Ok(diagnosis.findings.exit_code())
    }
}

impl Findings {
    pub(crate) fn of(findings: Vec<wire::Finding>) -> Self {
        let optional = |text: String| (!text.is_empty()).then(|| text.into());
        let finding = |it: wire::Finding| Finding {
            severity: if it.severity() == Severity::Critical { CRITICAL } else { "warning" },
            check: it.check.into(),
            text: it.text.into(),
            advice: it.advice.into(),
            command: optional(it.command),
            cluster: optional(it.cluster),
            namespaces: it.namespaces,
        };
        Self(findings.into_iter().map(finding).collect())
    }

    /// Adds a warning that a part of the status could not be read. `subject` is a plural that begins a sentence.
    pub(crate) fn add_unknown(&mut self, subject: &str, cause: &str) {
        self.0.push(Finding {
            severity: "warning",
            check: "status".into(),
            text: format!("{subject} are unknown: {cause}.").into(),
            advice: "Try again, or ask another cluster.".into(),
            command: None,
            cluster: None,
            namespaces: Vec::new(),
        });
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.0.iter().map(|it| if it.severity == CRITICAL { 4 } else { 3 }).max().unwrap_or(0))
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { severity, check, text, advice, command, namespaces, .. } in &self.0 {
            writeln!(f, "{} ({check}): {text}", severity.to_uppercase())?;
            if !namespaces.is_empty() {
                writeln!(f, "  Namespaces: {}", some_names(namespaces))?;
            }
            writeln!(f, "  {advice}")?;
            command.iter().try_for_each(|command| writeln!(f, "    {command}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (findings, checked) = (&self.findings, plural(self.namespaces.len(), "replicated namespace"));
        match findings.0.len() {
            0 if self.namespaces.is_empty() => write!(f, "No namespace is replicated, so none can fail over."),
            0 => write!(f, "No findings: a failover would work for {checked}."),
            count => {
                let named = self.namespaces.len() - self.ready.len();
                write!(f, "{findings}{}, naming {named} of {checked}.", plural(count, "finding"))
            }
        }?;
        self.backups.iter().try_for_each(|backup| write!(f, "\n{backup}"))
    }
}

const CRITICAL: &str = "critical";
