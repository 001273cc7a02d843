//! Which cluster has written the events of a failover version.

use std::collections::BTreeMap;

use proto::meridian::divergence::v1::Writer;

use crate::text::Text;

/// The owners of the failover versions of a run. A Temporal server names none.
#[derive(Clone, Debug, Default)]
pub struct Writers(BTreeMap<i64, Text>);

impl Writers {
    /// The owners that a server has named.
    pub fn of<'a>(writers: impl IntoIterator<Item = &'a Writer>) -> Self {
        Self(writers.into_iter().map(|writer| (writer.version, writer.cluster.as_str().into())).collect())
    }

    /// The cluster that owns a version.
    pub fn cluster(&self, version: i64) -> Option<&Text> {
        self.0.get(&version)
    }

    /// The name of the cluster, or else `version 2`.
    pub fn name(&self, version: i64) -> Text {
        self.cluster(version).cloned().unwrap_or_else(|| format!("version {version}").into())
    }

    /// An event as `3@b`, or as `3@2` if the cluster is not known.
    pub fn event(&self, id: i64, version: i64) -> String {
        self.cluster(version).map_or_else(|| format!("{id}@{version}"), |cluster| format!("{id}@{cluster}"))
    }

    /// Turns `3@2` of the conflict report into `3@b`.
    pub fn relabel(&self, event: &str) -> String {
        let parsed = event.split_once('@').and_then(|(id, version)| id.parse().ok().zip(version.parse().ok()));
        parsed.map_or_else(|| event.to_owned(), |(id, version)| self.event(id, version))
    }
}
