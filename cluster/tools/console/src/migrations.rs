//! The page that follows migrations from Temporal.

use askama::Template;
use proto::meridian::{
    migration::v1::{GetMigrationRequest, Migration, Step, migration_service_client::MigrationServiceClient},
    status::v1::TemporalPeer,
};
use replicator_types::time::duration;
use reports::time::{format_duration, format_timestamp};
use tonic::Status;

use super::{
    channel::UserChannel,
    deployment::{Deployment, Placement},
    view::View,
};

#[derive(Template)]
#[template(path = "migrations.html")]
struct Migrations<'a> {
    peers: Vec<(&'a String, &'a TemporalPeer)>,
    namespaces: Vec<(Placement, Migration)>,
    /// How many namespaces a Temporal cluster is a member of.
    count: usize,
}

impl Migrations<'_> {
    fn lag(peer: &TemporalPeer) -> Option<String> {
        peer.lag.map(|lag| format_duration(duration(Some(&lag))))
    }

    fn time(step: &Step) -> String {
        format_timestamp(step.time.unwrap_or_default().into())
    }
}

pub(super) async fn show(channel: UserChannel) -> Result<View, Status> {
    let (seen, mut all) = (Deployment::fetch(&channel).await?, Placement::list(&channel).await?);
    let peers =
        Vec::from_iter(seen.status.peers.iter().filter_map(|peer| Some((&peer.cluster_name, peer.temporal.as_ref()?))));
    all.retain(|it| peers.iter().any(|(name, _)| it.active == **name || it.standbys.contains(name)));
    // Those that have not moved yet come first.
    all.sort_by_key(|it| peers.iter().all(|(name, _)| it.active != **name));
    let (count, mut namespaces) = (all.len(), Vec::new());
    for placement in all.into_iter().take(MAX_NAMESPACES) {
        let request = GetMigrationRequest { namespace: placement.name.clone() };
        namespaces
            .push((placement, MigrationServiceClient::new(channel.clone()).get_migration(request).await?.into_inner()));
    }
    View::live("Migrations", &Migrations { peers, namespaces, count })
}

const MAX_NAMESPACES: usize = 50;

#[cfg(test)]
mod tests {
    use proto::meridian::migration::v1::Copy;

    use super::*;

    #[test]
    fn a_migration_shows_its_copy_its_steps_and_the_plan_of_the_switch() {
        let (name, peer) =
            ("old".to_owned(), TemporalPeer { server_version: "1.32.0".into(), blocked_runs: 2, ..Default::default() });
        let placement = Placement {
            name: "shop".into(),
            active: name.clone(),
            standbys: vec!["new".into()],
            ..Placement::default()
        };
        let steps = vec![Step { name: "verify".into(), has_failed: true, outcome: "<b>".into(), ..Step::default() }];
        let migration = Migration { copy: Some(Copy { runs: 3, total_runs: 9, ..Copy::default() }), steps };
        let page = Migrations { peers: vec![(&name, &peer)], namespaces: vec![(placement, migration)], count: 1 }
            .render()
            .unwrap();
        for text in [
            "Temporal 1.32.0",
            "hold up its handovers: 2",
            "3 of about 9 runs",
            "failed",
            "/console/namespaces/shop/plan?to=new",
        ] {
            assert!(page.contains(text) && !page.contains("<b>"), "{text}: {page}");
        }
    }
}
