//! Named placements: saved selectors, each with its order of clusters.
//!
//! They are entries of the namespace's data, and have no versions of their own. So editing one moves nothing.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use super::{BUCKETS, IdSet};

/// Some workflow IDs, and where they should be active.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NamedPlacement {
    /// The IDs begin with this.
    pub prefix: String,
    /// They are in the first so many hash buckets.
    pub percent: u32,
    /// The preferred clusters, best first.
    pub order: Vec<String>,
}

impl NamedPlacement {
    /// A placement's name follows this in its key. An empty value is a placement that was removed.
    pub const KEY_PREFIX: &str = "meridian.placement.";

    /// The well-formed placements in a namespace's data, by name.
    pub fn all(data: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, Self)> {
        data.iter().filter_map(|(key, value)| Some((key.strip_prefix(Self::KEY_PREFIX)?, Self::parse(value)?)))
    }

    /// The order of the first placement, by name, that has any of these IDs. A whole namespace has none.
    #[must_use]
    pub fn order_of(data: &BTreeMap<String, String>, ids: &IdSet) -> Vec<String> {
        let mut named = Self::all(data).map(|(_, it)| it).filter(|it| !ids.is_all() && !it.order.is_empty());
        named.find(|it| it.ids().overlaps(ids)).map(|it| it.order).unwrap_or_default()
    }

    /// The IDs that it selects.
    #[must_use]
    pub fn ids(&self) -> IdSet {
        IdSet::select(&self.prefix, self.percent)
    }

    /// The value of its entry. The prefix comes last, because it may contain any character.
    #[must_use]
    pub fn to_value(&self) -> String {
        format!("order={};percent={};prefix={}", self.order.join(","), self.percent, self.prefix)
    }

    fn parse(value: &str) -> Option<Self> {
        let (order, rest) = value.strip_prefix("order=")?.split_once(";percent=")?;
        let (percent, prefix) = rest.split_once(";prefix=")?;
        Some(Self {
            prefix: prefix.into(),
            percent: percent.parse().ok().filter(|percent| (1..=BUCKETS).contains(percent))?,
            order: order.split(',').filter(|cluster| !cluster.is_empty()).map(String::from).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_entries_are_placements() {
        let europe =
            NamedPlacement { prefix: "eu;prefix=,".into(), percent: 5, order: ["b".into(), "a".into()].into() };
        let data = [
            ("meridian.placement.europe", europe.to_value()),
            ("meridian.placement.removed", String::new()),
            ("meridian.placement.none", "order=a;percent=0;prefix=".into()),
            ("other", europe.to_value()),
        ];
        let data = data.into_iter().map(|(key, value)| (key.into(), value)).collect();
        assert_eq!(Vec::from_iter(NamedPlacement::all(&data)), [("europe", europe)]);
    }
}
