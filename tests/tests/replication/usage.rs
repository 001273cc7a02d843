//! The busiest and the largest workflows, and the samples behind the charts.

use proto::meridian::timeline::v1::{ListSamplesRequest, timeline_service_client::TimelineServiceClient};
use tests::{
    cli::{meridian_at, temporal},
    server::Server,
    wait::until_async,
};
use tonic::transport::Endpoint;

async fn sample_times(address: &str) -> Vec<i64> {
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut client = TimelineServiceClient::new(channel);
    let listed = client.list_samples(ListSamplesRequest::default()).await.unwrap().into_inner();
    listed.samples.iter().map(|it| it.time).collect()
}

#[tokio::test]
async fn workflows_are_ranked_and_charts_survive_a_restart() {
    let mut server = Server::meridian_on_disk("usage", 1);
    let address = server.address(0).to_owned();
    for (id, input) in [("busy", "1".into()), ("large", format!("{:?}", "x".repeat(50_000))), ("idle", "1".into())] {
        let _ = temporal(&address, &["workflow", "start", "--type=T", "--task-queue=q", "-w", id, "-i", &input]).ok();
    }
    for _ in 0..5 {
        let _ = temporal(&address, &["workflow", "signal", "-w", "busy", "--name", "s"]).ok();
    }
    let top = meridian_at(&address, "workflow top -o json").json();
    assert_eq!([&top["busiest"][0]["workflow_id"], &top["largest"][0]["workflow_id"]], ["busy", "large"], "{top}");
    let bytes = top["largest"][0]["history_bytes"].as_i64();
    assert!(Some(50_000) < bytes && bytes < top["database_bytes"].as_i64(), "{top}");

    let first = until_async("a sample", async || sample_times(&address).await.first().copied().ok_or(())).await;
    assert!(server.stop().success());
    server.restart();
    assert_eq!(sample_times(&address).await.first(), Some(&first));
    assert_eq!(meridian_at(&address, "workflow top -o json").json()["largest"], top["largest"]);
}
