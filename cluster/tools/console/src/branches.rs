//! The branches of a run: as a tree of events, and as a picture with a lane for each cluster.

use proto::meridian::{
    divergence::v1::{
        DescribeDivergenceRequest, DescribeDivergenceResponse, RunDivergence, VersionItem,
        divergence_service_client::DivergenceServiceClient,
    },
    timeline::v1::{FailoverEntry, ListFailoversRequest, timeline_service_client::TimelineServiceClient},
};
use replicator_types::time::duration;
use reports::{
    divergence::MAX_REPORT_BYTES,
    lanes::{Lanes, seconds},
    tree::{Item, Tree, VersionHistory},
    writers::Writers,
};
use tonic::Status;

use super::channel::UserChannel;

/// The conflicts and the outline of a run.
pub(super) async fn describe(
    channel: &UserChannel,
    namespace: &str,
    workflow_id: &str,
    run_id: &str,
) -> Result<DescribeDivergenceResponse, Status> {
    let request = DescribeDivergenceRequest {
        namespace: namespace.into(),
        workflow_id: workflow_id.into(),
        run_id: run_id.into(),
        with_outline: true,
    };
    let mut client = DivergenceServiceClient::new(channel.clone()).max_decoding_message_size(MAX_REPORT_BYTES);
    Ok(client.describe_divergence(request).await?.into_inner())
}

/// The picture of a run, together with the run to which it has lost, if any.
pub(super) async fn picture(
    channel: &UserChannel,
    namespace: &str,
    described: DescribeDivergenceResponse,
) -> Option<String> {
    let run = described.run.as_ref()?;
    let winner = match run.conflicts.iter().find(|conflict| !conflict.winning_run_id.is_empty()) {
        Some(conflict) => describe(channel, namespace, &run.workflow_id, &conflict.winning_run_id).await.ok(),
        None => None,
    };
    let mut lanes = Lanes::of(&Vec::from_iter([described].into_iter().chain(winner)), &[])?;
    // A caller who may read only this namespace gets the picture without the log.
    if !lanes.failovers.is_empty()
        && let Ok(log) = TimelineServiceClient::new(channel.clone()).list_failovers(ListFailoversRequest {}).await
    {
        let entries = log.into_inner().entries;
        entries.iter().filter(|entry| entry.namespace == namespace).for_each(|entry| add_failover(&mut lanes, entry));
    }
    Some(workflow_picture::draw(&lanes))
}

/// Gives a failover of the run its recorded time, and shows the outage before it.
fn add_failover(lanes: &mut Lanes, entry: &FailoverEntry) {
    let failover = lanes.failovers.iter_mut().find(|failover| failover.version == entry.failover_version);
    let Some((failover, time)) = failover.zip(entry.time.map(seconds)) else { return };
    failover.time = failover.time.min(time).max(lanes.origin);
    if let Some(outage) = &entry.outage {
        let label = format!("no contact with {}", entry.to_cluster);
        lanes.add_fault(&entry.from_cluster, &label, time - duration(Some(outage)).as_secs_f64(), time);
    }
}

/// The branches of a run as text, beginning with the current one. Those that lost to another run are left out.
pub(super) fn tree(run: &RunDivergence, writers: &Writers) -> String {
    let history = |items: &Vec<VersionItem>| {
        VersionHistory(items.iter().map(|item| Item { event_id: item.event_id, version: item.version }).collect())
    };
    let own = run.conflicts.iter().filter(|conflict| conflict.winning_run_id.is_empty());
    let branches = Vec::from_iter([&run.current].into_iter().chain(own.map(|conflict| &conflict.lost)).map(history));
    Tree { current: 0, branches: &branches, writers }.to_string()
}

#[cfg(test)]
mod tests {
    use proto::meridian::divergence::v1::{Conflict, Writer};

    use super::*;

    #[test]
    fn branches_are_drawn_and_other_runs_are_not() {
        let item = |event_id, version| VersionItem { event_id, version };
        let conflict = |lost, winner: &str| Conflict { lost, winning_run_id: winner.into(), ..Default::default() };
        let run = RunDivergence {
            current: vec![item(2, 1), item(3, 2)],
            conflicts: vec![conflict(vec![item(4, 1)], ""), conflict(vec![item(9, 1)], "another")],
            ..RunDivergence::default()
        };
        let drawn = tree(&run, &Writers::of(&[Writer { version: 1, cluster: "a".into() }]));
        assert!(drawn.contains("3@a ── 4@a") && drawn.contains("3@2   current") && !drawn.contains("9@"), "{drawn}");
    }
}
