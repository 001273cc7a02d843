//! Graceful failover: the active cluster coordinates it, and the command shows its progress.

use std::time::Duration;

use failover_client::{Client, Handover, NotMoved};
use os::Failed;
use proto::meridian::failover::v1::{HandOverRequest, HandoverEnded, HandoverResult};
use replicator_types::time::{duration, proto_duration};
use reports::{handover::progress, time::format_duration};
use tonic::Code;

use super::{Failover, FailoverResult};
use crate::{connection::Connection, output::write_note, terminal::Signals};

impl Failover {
    /// Start the handover and wait for its outcome.
    pub(super) async fn hand_over(
        &self,
        channel: Connection,
        from: String,
        to: &str,
    ) -> Result<FailoverResult, Failed> {
        let doing = format!("fail over namespace {} to {to}", self.namespace);
        let client = Client::new(channel);
        let request = HandOverRequest {
            max_pause: Some(proto_duration(self.limits.max_pause)),
            catch_up: Some(proto_duration(self.limits.catch_up)),
            without_clusters: self.without.clone(),
            ..self.move_to(to).handover_request()
        };
        let handover = client.hand_over(request).await.map_err(|status| {
            let failed = self.address.failed(&doing, &status);
            match status.code() {
                Code::Unavailable | Code::Unimplemented => {
                    Failed(format!("{failed}; use --force to fail over without coordinating with {from}"))
                }
                _ => failed,
            }
        })?;
        let ended =
            self.follow(&client, handover, to).await.map_err(|not_moved| Failed(self.failure_message(&not_moved)))?;
        Ok(FailoverResult {
            to: to.into(),
            new_version: ended.new_version,
            writes_paused_seconds: Some(duration(ended.writes_paused.as_ref()).as_secs_f64()),
            ..self.unchanged(from.into(), ended.old_version)
        })
    }

    /// Abort a handover in progress, so that the namespace stays in its active cluster.
    pub(super) async fn abort_failover(&self, channel: Connection) -> Result<(), Failed> {
        let doing = format!("abort the failover of namespace {}", self.namespace);
        match Client::new(channel).abort(&self.namespace).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Failed(format!("cannot {doing}: the switch has already happened, or is in progress"))),
            Err(status) => Err(self.address.failed(&doing, &status)),
        }
    }

    /// Follow the handover until it ends. A stop signal aborts the handover, but the command still waits for the
    /// outcome.
    async fn follow(
        &self,
        client: &Client<Connection>,
        mut handover: Handover,
        to: &str,
    ) -> Result<HandoverEnded, NotMoved> {
        let mut delay = FIRST_PROGRESS_DELAY;
        let mut last_note = String::new();
        let mut signals = Signals::listen();
        loop {
            tokio::select! {
                ended = handover.end() => return ended,
                () = signals.stop_requested() => {
                    write_note("meridian: aborting");
                    match client.abort(&self.namespace).await {
                        Ok(true) => {}
                        Ok(false) => write_note("meridian: too late to abort, the namespace is switching"),
                        Err(status) => write_note(&format!("meridian: cannot abort: {}", status.message())),
                    }
                }
                () = tokio::time::sleep(delay) => {
                    delay = PROGRESS_INTERVAL;
                    let note = handover.stage().map(|stage| progress(stage, to)).unwrap_or_default();
                    if note != last_note {
                        write_note(&format!("meridian: {note}"));
                        last_note = note;
                    }
                }
            }
        }
    }

    fn failure_message(&self, not_moved: &NotMoved) -> String {
        let name = &self.namespace;
        let ended = match not_moved {
            NotMoved::Ended(ended) => &**ended,
            NotMoved::Unknown(why) => {
                return format!("the outcome of the failover of {name} is unknown ({why}); check `meridian status`");
            }
        };
        let HandoverEnded { active_cluster: active, new_version: version, reason, .. } = ended;
        let paused = duration(ended.writes_paused.as_ref());
        let paused =
            if paused.is_zero() { String::new() } else { format!("; writes paused for {}", format_duration(paused)) };
        match ended.result() {
            HandoverResult::Kept => format!("namespace {name} stays in {active}: {reason}{paused}"),
            _ => format!("namespace {name} is active in {active} at failover version {version}: {reason}{paused}"),
        }
    }
}

/// Delay before the first progress message. A faster handover prints none.
const FIRST_PROGRESS_DELAY: Duration = Duration::from_secs(1);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use proto::meridian::failover::v1::{Waiting, handover_progress::Stage};

    use super::*;

    #[test]
    fn progress_messages() {
        let waiting = |shards: &[u32]| Waiting { shards: shards.into(), reason: String::new() };
        let check = |stage, expected| assert_eq!(progress(&stage, "b"), expected);
        check(Stage::CatchingUp(waiting(&[3])), "waiting for b to catch up in shard 3; all requests are served");
        let lacking = Waiting { reason: "b has not heard c".into(), ..Waiting::default() };
        check(Stage::CatchingUp(lacking), "waiting: b has not heard c; all requests are served");
        check(Stage::Draining(waiting(&[1, 2])), "writes are paused; waiting for 2 shards to replicate fully to b");
    }
}
