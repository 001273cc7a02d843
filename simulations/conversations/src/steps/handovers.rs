//! Steps that drive the graceful failover state machine. They stand in for its two shards, the store and the target
//! cluster.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use replicator::{
    ids::ShardId,
    namespace::{Handover, HandoverParams, Step},
    placement::IdSet,
    version::FailoverVersion,
};

use super::Actors;
use crate::{
    notation::{duration, time},
    printer::words,
};

impl Actors {
    pub(super) fn hand_over(&mut self, verb: &str, rest: &str) -> Result<()> {
        let now = self.testbed.now;
        if verb == "begin" {
            let (catch_up, max_pause) = (Duration::from_secs(30), Duration::from_secs(2));
            let params = HandoverParams {
                ids: IdSet::ALL,
                to: "b".into(),
                version: self.record()?.home().version,
                shards: 2,
                catch_up,
                max_pause,
            };
            self.handover = Some(Handover::new(now, params));
        }
        let handover = self.handover.as_mut().context("no handover has begun")?;
        match verb {
            "begin" => {}
            "near" => handover.handle_nearly_caught_up(now, ShardId(rest.parse()?)),
            "ready" => handover.handle_target_readiness(now, Ok(())),
            "unready" => handover.handle_target_readiness(now, Err(rest.into())),
            "drained" => handover.handle_drained(ShardId(rest.parse()?)),
            "written" => handover.handle_written(now, Ok(FailoverVersion(rest.parse()?))),
            "unwritten" => handover.handle_written(now, Err("no answer".into())),
            "confirmed" => handover.handle_confirmed(now),
            "hears" => handover.handle_version(FailoverVersion(rest.parse()?)),
            "abort" => self.testbed.print(if handover.abort() { "ok" } else { "too late" }),
            "waits" => {
                self.testbed.wait(duration(rest)?);
                handover.handle_timeout(self.testbed.now);
            }
            _ => bail!("unknown handover step {verb}"),
        }
        let steps = std::iter::from_fn(|| handover.poll_step()).map(|step| match step {
            Step::PauseWrites { until } => format!("Stop until {},", time(until)),
            Step::Switch { before } => format!("Switch before {},", time(before)),
            step => format!("{step:?},"),
        });
        let steps = words(steps);
        let due = handover.poll_timeout().map(|due| format!("(due {})", time(due)));
        self.testbed.print(&words([steps, format!("{:?}", handover.stage()), due.unwrap_or_default()]));
        Ok(())
    }
}
