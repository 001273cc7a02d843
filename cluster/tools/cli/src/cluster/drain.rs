//! `meridian cluster drain` and `resume`: move a process's work to the other processes, and back.

use std::fmt;

use os::Failed;
use proto::meridian::membership::v1::{
    SetDrainingRequest, SetDrainingResponse, membership_service_client::MembershipServiceClient,
};
use reports::text::Text;
use serde::Serialize;

use crate::{CommandResult, Output, cluster::shards::ranges, connection::Address};

/// Drain or resume a process, and print its resulting state.
pub(super) async fn set(address: &Address, process: &str, is_draining: bool, output: Output) -> Result<(), Failed> {
    let mut client = MembershipServiceClient::new(address.connect().await?);
    let response = client.set_draining(SetDrainingRequest { process: process.to_owned(), is_draining }).await;
    let doing = if is_draining { "drain" } else { "resume" };
    let response = response.map_err(|status| address.failed(&format!("{doing} {process}"), &status))?.into_inner();
    let drained = Drained::of(response);
    let is_stuck = is_draining && !drained.shards.is_empty();
    drained.write(output)?;
    match is_stuck {
        true => Err(Failed(
            "the drain is waiting for slow writes; check its progress with `meridian cluster shards`".into(),
        )),
        false => Ok(()),
    }
}

/// The state of a process after a drain or resume.
#[derive(Debug, Serialize)]
struct Drained {
    address: Text,
    host: Text,
    draining: bool,
    /// The shards that the process owns.
    shards: Vec<u32>,
}

impl Drained {
    fn of(response: SetDrainingResponse) -> Self {
        let member = response.member.unwrap_or_default();
        let (address, host) = (member.address.into(), member.host.into());
        Self { address, host, draining: member.is_draining, shards: response.shard_ids }
    }
}

impl fmt::Display for Drained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, host, draining, shards } = self;
        match (draining, shards.is_empty()) {
            (true, true) => writeln!(f, "{address} ({host}) is drained: other processes have taken over its work"),
            (true, false) => writeln!(f, "{address} ({host}) is draining and still owns shards {}", ranges(shards)),
            (false, _) => writeln!(f, "{address} ({host}) is back in service"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(draining: bool, shards: &[u32], expected: &str) {
        let drained = Drained { address: "h1:7234".into(), host: "h1".into(), draining, shards: shards.to_vec() };
        assert_eq!(drained.render(Output::Text).trim_end(), expected);
    }

    #[test]
    fn text() {
        check(true, &[], "h1:7234 (h1) is drained: other processes have taken over its work");
        check(true, &[1, 2, 3, 7], "h1:7234 (h1) is draining and still owns shards 1-3,7");
        check(false, &[1], "h1:7234 (h1) is back in service");
    }
}
