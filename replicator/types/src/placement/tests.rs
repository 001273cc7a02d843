//! Maps are compared with a model that has a value for each of many IDs.

use alloc::{collections::BTreeSet, format, string::ToString, vec::Vec};

use proto::meridian::placement::v1::IdRange;

use super::*;
use crate::{
    entropy::Entropy,
    ids::{NamespaceId, WorkflowId, shard_of},
    routing::percentile,
    version::FailoverVersion,
};

const PREFIXES: [&str; 5] = ["", "e", "eu-", "eu-west-", "us-"];

#[test]
fn merges_in_any_order_give_each_id_its_highest_version() {
    let ids = Vec::from_iter((0..500).map(|number| WorkflowId::from(format!("{}{number}", PREFIXES[number % 5]))));
    let mut entropy = Entropy::new(1);
    let mut below = |end: u32| (entropy.next_u64() % u64::from(end)) as u32;
    for _ in 0..300 {
        let moves = Vec::from_iter(
            (0..=below(6)).map(|_| (PREFIXES[below(5) as usize], 25 * below(5), FailoverVersion(below(4).into()))),
        );
        let maps = moves
            .iter()
            .map(|(prefix, percent, version)| VersionMap::uniform(*version).only(&IdSet::select(prefix, *percent)));
        let merged = maps.clone().fold(VersionMap::default(), |all, map| all.merge(&map));
        assert_eq!(merged, maps.clone().rev().chain(maps).fold(VersionMap::default(), |all, map| map.merge(&all)));
        assert_eq!(merged, VersionMap::from_wire(merged.lowest().0, &merged.to_wire()));
        for id in &ids {
            let selecting =
                moves.iter().filter(|(prefix, percent, _)| id.as_str().starts_with(prefix) && bucket_of(id) < *percent);
            assert_eq!(*merged.get(id), selecting.map(|it| it.2).max().unwrap_or_default(), "{id} in {moves:?}");
        }
    }
}

#[test]
fn equal_values_coalesce() {
    let some = IdSet::select("eu-", 40).union(&IdSet::select("", 5));
    assert_eq!(some.union(&some.complement()), IdSet::ALL);
    assert_eq!(IdSet::select("eu-", 5).union(&IdSet::select("", 5)).ranges().count(), 2);
}

#[test]
fn other_executions_are_placed_by_their_callers_id_and_batch_jobs_at_home() {
    let europe = IdSet::select("eu-", 100);
    for reserved in [crate::schedule::PREFIX, crate::activity::PREFIX, crate::nexus::PREFIX] {
        assert!(europe.contains(&format!("{reserved}eu-1").into()));
    }
    assert!(!IdSet::select("", 99).union(&europe).contains(&crate::batch::workflow_id("eu-1").into()));
}

#[test]
fn buckets_are_fixed_and_independent_of_shards_and_ramps() {
    assert_eq!(["", "order-1", "eu-7"].map(|id| bucket_of(&id.into())), [90, 92, 27]);
    let ids = (0..100_000).map(|number| WorkflowId::from(format!("order-{number}")));
    let canary = Vec::from_iter(ids.filter(|id| bucket_of(id) == 0));
    assert!((900..1_100).contains(&canary.len()), "{}", canary.len());
    assert_eq!(
        BTreeSet::from_iter(canary.iter().map(|id| shard_of(NamespaceId::from_bytes([1; 16]), id, 20))).len(),
        20
    );
    assert_eq!(BTreeSet::from_iter(canary.iter().map(|id| percentile(id.as_str()) as u32 / 5)).len(), 20);
}

#[test]
fn entries_must_be_sorted_and_cover_every_id() {
    let malformed: [&[(&str, u32)]; 5] =
        [&[("", 1)], &[("a", 0)], &[("", 0), ("a", 1)], &[("", 0), ("", 100)], &[("", 0), ("", 0)]];
    for starts in malformed {
        let ranges = starts.iter().map(|(prefix, first_bucket)| IdRange {
            prefix: prefix.to_string(),
            first_bucket: *first_bucket,
            is_included: true,
        });
        assert_eq!(IdSet::from_wire(&Vec::from_iter(ranges)), None, "{starts:?}");
    }
}

#[test]
fn sets_are_sent_and_described() {
    let europe = IdSet::select("eu-", 100);
    for (set, text) in [
        (IdSet::ALL, "all IDs"),
        (IdSet::NONE, "no ID"),
        (IdSet::select("", 5), "5 % of all IDs"),
        (europe.complement(), r#"all IDs except prefix "eu-""#),
        (europe.union(&IdSet::select("", 5)), r#"prefix "eu-", 5 % of other IDs"#),
    ] {
        assert_eq!(set.to_string(), text);
        assert_eq!(IdSet::from_wire(&set.to_wire()), Some(set));
    }
}
