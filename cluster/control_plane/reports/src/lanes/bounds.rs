//! Keeps the items of a long history few: a series of marks becomes one item, and the least telling items are left out.

use super::model::{Item, Kind, Lanes};

pub(super) fn apply(lanes: &mut Lanes) {
    let older = lanes.failovers.len().saturating_sub(MAX_FAILOVERS);
    lanes.failovers.drain(..older);
    let is_series = |one: &Item, next: &Item| {
        (one.kind, one.stretch, &one.cluster, &one.remark) == (next.kind, next.stretch, &next.cluster, &next.remark)
    };
    let mut items = Vec::from_iter(lanes.items.chunk_by(is_series).flat_map(merged));

    // What a conflict has touched comes first, and then what is near a failover or the end.
    let moments = Vec::from_iter(lanes.failovers.iter().map(|failover| failover.time).chain([lanes.span().1]));
    let distance = |item: &Item| moments.iter().map(|time| (item.from - time).abs()).fold(f64::MAX, f64::min);
    let rank = |it: &Item| (it.kind != Kind::Run, !it.is_repeated, it.reapplication.is_none(), !it.is_lost);
    items.sort_by(|one, other| rank(one).cmp(&rank(other)).then(distance(one).total_cmp(&distance(other))));
    lanes.omitted_items = older + items.len().saturating_sub(MAX_ITEMS);
    items.truncate(MAX_ITEMS);
    items.sort_by(|one, other| one.from.total_cmp(&other.from));
    lanes.items = items;
}

fn merged(series: &[Item]) -> Vec<Item> {
    let noun = match series[0].kind {
        Kind::Signal => "signals",
        Kind::Update => "updates",
        Kind::Timer => "timers",
        _ => return series.to_vec(),
    };
    match series {
        [first, .., last] if MIN_SERIES <= series.len() => {
            vec![Item {
                label: format!("{} {noun}", series.len()).into(),
                to: last.to.max(first.from),
                ..first.clone()
            }]
        }
        _ => series.to_vec(),
    }
}

pub(super) const MAX_ITEMS: usize = 32;
const MAX_FAILOVERS: usize = 8;
/// This many marks of one kind in a row become one item.
const MIN_SERIES: usize = 4;
