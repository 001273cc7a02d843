//! `meridian apply`: applies namespace failover policies from a file.

use std::{fmt, path::PathBuf};

use os::Failed;
use procedures::policies::{is_applied, name, request, to_proto};
use proto::{
    meridian::quorum::v1::{GetQuorumRequest, SetPolicyRequest, quorum_service_client::QuorumServiceClient},
    temporal::api::workflowservice::v1::workflow_service_client::WorkflowServiceClient,
};
use reports::text::Text;
use serde::Serialize;
use tonic::Code;

use super::{CommandResult, Output, connection::Address, output::write_note, placement};

/// Apply failover policies from a file. Namespaces that the file does not name keep their policies.
#[derive(Debug, clap::Args)]
pub struct Apply {
    /// Policy file, in YAML.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Show what would change, without changing anything.
    #[arg(long, visible_alias = "plan")]
    dry_run: bool,
    /// Reason to record in the quorum's journal.
    #[arg(long, default_value = "")]
    reason: String,
    #[command(flatten)]
    address: Address,
}

#[derive(Debug, Serialize)]
struct Applied {
    /// Whether this was a dry run, which changes nothing.
    dry_run: bool,
    policies: Vec<Line>,
}

#[derive(Debug, Serialize)]
struct Line {
    namespace: Text,
    mode: &'static str,
    changed: bool,
}

impl Apply {
    /// Apply the policies in file order.
    ///
    /// # Errors
    ///
    /// [`Failed`]. Policies earlier in the file remain applied.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let file = self.file.display();
        let (policies, notices) = config::load_policies(&self.file).map_err(|error| match error {
            config::LoadError::Unreadable { error, .. } => Failed(format!("cannot read {file}: {error}")),
            config::LoadError::Refused { problems, .. } => {
                let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
                Failed(format!("{file} is invalid{}", lines.concat()))
            }
        })?;
        notices.iter().for_each(|notice| write_note(&format!("{file}: {notice}")));
        let mut client = QuorumServiceClient::new(self.address.connect().await?);
        let known = client.get_quorum(GetQuorumRequest {}).await;
        let known = known.map_err(|status| self.address.failed("read the policies", &status))?.into_inner();
        let known = known.decisions.unwrap_or_default().namespaces;
        let retrying = super::policy::retrying(&self.address, None).await?;
        let mut applied = Applied { dry_run: self.dry_run, policies: Vec::new() };
        for policy in policies {
            let mode = to_proto(&policy).mode();
            let before = known.iter().find(|managed| managed.name == policy.namespace);
            let is_same = is_applied(&policy, before.and_then(|managed| managed.policy.as_ref()));
            if !is_same && !self.dry_run {
                let request = SetPolicyRequest { reason: self.reason.clone(), ..request(&policy) };
                let doing = format!("set the policy of namespace {}", policy.namespace);
                let set = client.set_policy(request).await.map_err(|status| self.address.failed(&doing, &status))?;
                if !set.get_ref().notice.is_empty() {
                    write_note(&format!("meridian: namespace {}: {}", policy.namespace, set.get_ref().notice));
                }
            }
            let changes_retries = retrying.contains_key(&policy.namespace) != policy.retries_activities;
            if changes_retries && !self.dry_run {
                super::policy::set_retries(&self.address, &policy.namespace, policy.retries_activities).await?;
            }
            let changes_shares = self.apply_share_settings(&policy).await?;
            applied.policies.push(Line {
                namespace: policy.namespace.into(),
                mode: name(mode),
                changed: !is_same || changes_retries || changes_shares,
            });
        }
        applied.write(output)
    }

    /// Returns whether they differ from the declared ones.
    async fn apply_share_settings(&self, policy: &config::Policy) -> Result<bool, Failed> {
        let (channel, name) = (self.address.connect().await?, &policy.namespace);
        let failed = |status| self.address.failed(&format!("set the placements of namespace {name}"), &status);
        let data = match placement::data_of(&channel, name).await {
            // Witnesses have no namespaces, and a dry run may come before the registration.
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Default::default(),
            data => data.map_err(failed)?,
        };
        let Some(update) = procedures::policies::share_settings(policy, &data) else { return Ok(false) };
        if !self.dry_run {
            WorkflowServiceClient::new(channel).update_namespace(update).await.map_err(failed)?;
        }
        Ok(true)
    }
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Line { namespace, mode, changed } in &self.policies {
            let what = match (changed, self.dry_run) {
                (false, _) => "unchanged",
                (true, true) => "would change",
                (true, false) => "changed",
            };
            writeln!(f, "Namespace {namespace}: {mode}, {what}.")?;
        }
        Ok(())
    }
}
