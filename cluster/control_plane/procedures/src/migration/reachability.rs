//! Checks that the two servers can call each other. The command's own connections say little about that: the servers have
//! their own routes and credentials.

use os::Failed;
use proto::meridian::migration::v1::{DescribeSourceRequest, describe_source_response::Outcome};
use tonic::Code;

use crate::migration::{
    check::{Clusters, problem},
    report::{Problem, Report},
    side::call,
};

/// The addresses at which the clusters reach each other.
pub struct PeerAddresses {
    /// Where Meridian reaches Temporal.
    pub temporal: String,
    /// Where Temporal reaches Meridian.
    pub meridian: String,
}

impl Clusters {
    /// Has Meridian call Temporal. Temporal cannot be made to call without a change, so that direction gets only a note.
    pub async fn check_reachability(&self, addresses: &PeerAddresses, report: &mut Report) -> Result<(), Failed> {
        let request = DescribeSourceRequest { address: addresses.temporal.clone() };
        match call!(self.meridian, migrations.describe_source(request)) {
            Ok(response) => {
                let (id, uses_tls) = (&self.theirs.cluster_id, self.temporal.uses_tls);
                let outcome = response.outcome;
                report.problems.extend(outcome.and_then(|it| source_problem(it, &addresses.temporal, id, uses_tls)));
            }
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {
                report
                    .notes
                    .push(format!("not checked whether Meridian can call Temporal: {}", status.message()).into());
            }
            Err(status) => return Err(self.meridian.failed("have Meridian call Temporal")(status)),
        }
        report.notes.extend(self.credentials_advice(addresses).map(Into::into));
        if self.meridian.has_api_key {
            let text = format!(
                "Temporal forwards a call without its caller's token. For Meridian to serve it, grant the certificate {} \
                 the role write in `global.authorization.certificatePermissions`",
                self.theirs.cluster_name
            );
            report.notes.push(text.into());
        }
        Ok(())
    }

    /// What Temporal needs to call Meridian, if the command itself uses TLS or a token for that.
    pub(crate) fn credentials_advice(&self, addresses: &PeerAddresses) -> Option<String> {
        let (own, name) = (&self.meridian, &self.theirs.cluster_name);
        let host = addresses.meridian.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
        (own.uses_tls || own.has_api_key).then(|| {
            format!(
                "Temporal sends no token, and authenticates to Meridian with a client certificate for the name {name}: \
                 `global: {{tls: {{remoteClusters: {{{host:?}: {{server: {{{TLS_IDENTITY}, requireClientAuth: true}}, \
                 {TLS_AUTHORITY}}}}}}}}}`"
            )
        })
    }
}

/// The problem with Meridian's call to the cluster `id` at `address`.
fn source_problem(outcome: Outcome, address: &str, id: &str, uses_tls: bool) -> Option<Problem> {
    const OTHER_ADDRESS: &str = "If it reaches Temporal at another address, use --from-advertise";
    Some(match outcome {
        Outcome::ClusterId(found) if found == id => return None,
        Outcome::ClusterId(_) => problem(format!("Meridian finds another cluster at {address}. {OTHER_ADDRESS}"), []),
        Outcome::Denied(reason) => problem(
            format!(
                "Temporal denies Meridian's calls ({reason}). Meridian needs a file with the API key of a system \
                 administrator of Temporal"
            ),
            ["global:".into(), "  temporalAPIKeys:".into(), format!("    {address:?}: FILE")],
        ),
        Outcome::Unreachable(reason) if uses_tls => problem(
            format!(
                "Meridian cannot call {address} ({reason}). {OTHER_ADDRESS}. Otherwise check Meridian's TLS settings"
            ),
            [
                "global:".into(),
                "  tls:".into(),
                "    remoteClusters:".into(),
                format!("      {address:?}:"),
                format!("        server: {{{TLS_IDENTITY}}}"),
                format!("        {TLS_AUTHORITY}"),
            ],
        ),
        Outcome::Unreachable(reason) => {
            problem(format!("Meridian cannot call {address} ({reason}). {OTHER_ADDRESS}"), [])
        }
    })
}

/// The parts of an entry of `remoteClusters`, which both servers have.
const TLS_IDENTITY: &str = "certFile: FILE, keyFile: FILE";
const TLS_AUTHORITY: &str = "client: {rootCaFiles: [FILE]}";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_call_comes_with_the_configuration_that_it_lacks() {
        let lines = |outcome, uses_tls| {
            let problem = source_problem(outcome, "t:7233", "id", uses_tls)?;
            Some(Vec::from_iter(problem.configuration.iter().map(|line| line.as_str().trim())).join(" "))
        };
        assert_eq!(lines(Outcome::ClusterId("id".into()), true), None);
        assert_eq!(lines(Outcome::ClusterId("other".into()), true).unwrap(), "");
        assert_eq!(lines(Outcome::Denied("no".into()), true).unwrap(), r#"global: temporalAPIKeys: "t:7233": FILE"#);
        assert_eq!(lines(Outcome::Unreachable("reset".into()), false).unwrap(), "");
        assert!(lines(Outcome::Unreachable("reset".into()), true).unwrap().contains(r#"remoteClusters: "t:7233":"#));
    }
}
