//! The identity that a cluster sends with every call to another one, and its validation by the receiver.
//!
//! Temporal's calls say little about their caller, and its clusters trust them: any caller may acknowledge for any
//! cluster. Calls of Meridian clusters name the caller and the intended receiver. If that does not match the receiver's
//! records, it rejects the call with the reason. Calls without an introduction come from operators and Temporal
//! clusters.

use std::sync::Arc;

use proto::temporal::server::api::persistence::v1::ClusterMetadata;
use replicator_types::{
    identity::{Database, Evidence},
    ids::ClusterId,
    version::ClusterName,
};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataMap, MetadataValue},
    service::Interceptor,
};

/// The identity of a caller, and the cluster that it intends to call.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Introduction {
    /// The caller's name.
    pub name: ClusterName,
    /// Its id on the wire: its initial failover version.
    pub id: ClusterId,
    /// The id that its store was given at its first start.
    pub cluster_id: Arc<str>,
    /// Its failover version increment.
    pub increment: i64,
    /// The intended receiver.
    pub to: ClusterId,
    /// The shard counts by which the caller pairs the shards of the two.
    pub shard_counts: ShardCounts,
}

/// The shard counts of a caller and of the cluster that it calls.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ShardCounts {
    /// The caller's own.
    pub caller: u32,
    /// The receiver's, as far as the caller knows.
    pub receiver: u32,
}

impl Interceptor for Introduction {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let [increment, id, to] = [self.increment, self.id.0.into(), self.to.0.into()].map(|number| number.to_string());
        for (header, text) in HEADERS.into_iter().zip([self.name.as_str(), &id, &self.cluster_id, &increment, &to]) {
            let value = MetadataValue::<Ascii>::try_from(text);
            let value = value.map_err(|_| Status::internal(format!("{header}: {text:?} cannot be sent")))?;
            request.metadata_mut().insert(header, value);
        }
        request.metadata_mut().insert(SHARDS, self.shard_counts.caller.into());
        request.metadata_mut().insert(TO_SHARDS, self.shard_counts.receiver.into());
        Ok(request)
    }
}

impl Introduction {
    /// Parses the introduction of a call; `None` when it has none.
    ///
    /// # Errors
    ///
    /// `InvalidArgument`, naming the header that is missing or cannot be read.
    pub fn from_metadata(metadata: &MetadataMap) -> Result<Option<Self>, Status> {
        if HEADERS.iter().all(|header| metadata.get(*header).is_none()) {
            return Ok(None);
        }
        let text = |header: &str| {
            let text = metadata.get(header).and_then(|value| value.to_str().ok());
            text.ok_or_else(|| Status::invalid_argument(format!("{header} is missing or not text")))
        };
        let number = |header: &str| {
            let number = text(header)?.parse::<i64>();
            number.map_err(|_| Status::invalid_argument(format!("{header} is not a number")))
        };
        let id = |header: &str| {
            let id = i32::try_from(number(header)?);
            id.map(ClusterId).map_err(|_| Status::invalid_argument(format!("{header} is out of range")))
        };
        let count = |header: &str| {
            u32::try_from(number(header)?).map_err(|_| Status::invalid_argument(format!("{header} is out of range")))
        };
        Ok(Some(Self {
            name: text(NAME)?.into(),
            id: id(ID)?,
            cluster_id: text(CLUSTER_ID)?.into(),
            increment: number(INCREMENT)?,
            to: id(TO)?,
            shard_counts: ShardCounts { caller: count(SHARDS)?, receiver: count(TO_SHARDS)? },
        }))
    }

    /// The first difference from the record: the name of the field, its known value, and the value that the caller
    /// sent.
    pub(crate) fn difference(&self, known: &ClusterMetadata) -> Option<(&'static str, String, String)> {
        let parts = [
            ("initial failover version", known.initial_failover_version.to_string(), self.id.0.to_string()),
            ("failover version increment", known.failover_version_increment.to_string(), self.increment.to_string()),
        ];
        let is_same = Evidence::of_cluster_ids(&known.cluster_id, &self.cluster_id).verdict() == Database::Same;
        let other_database = (!is_same).then(|| ("cluster id", known.cluster_id.clone(), self.cluster_id.to_string()));
        parts.into_iter().find(|(_, known, claimed)| known != claimed).or(other_database)
    }
}

const NAME: &str = "meridian-cluster";

const ID: &str = "meridian-cluster-initial-version";

const CLUSTER_ID: &str = "meridian-cluster-id";

const INCREMENT: &str = "meridian-cluster-version-increment";

const TO: &str = "meridian-to-cluster-initial-version";

const SHARDS: &str = "meridian-cluster-shards";

const TO_SHARDS: &str = "meridian-to-cluster-shards";

const HEADERS: [&str; 5] = [NAME, ID, CLUSTER_ID, INCREMENT, TO];

#[cfg(test)]
mod tests {
    use super::*;

    fn introduction() -> Introduction {
        Introduction {
            name: "b".into(),
            id: ClusterId(2),
            cluster_id: "00000000-0000-4000-8000-000000000002".into(),
            increment: 10,
            to: ClusterId(1),
            shard_counts: ShardCounts { caller: 4, receiver: 64 },
        }
    }

    #[test]
    fn an_introduction_round_trips() {
        let request = introduction().call(Request::new(())).unwrap();
        assert_eq!(Introduction::from_metadata(request.metadata()).unwrap(), Some(introduction()));
        assert_eq!(Introduction::from_metadata(&MetadataMap::new()).unwrap(), None);
    }

    #[test]
    fn a_partial_introduction_is_rejected_naming_the_missing_header() {
        for header in HEADERS.into_iter().chain([SHARDS, TO_SHARDS]) {
            let mut request = introduction().call(Request::new(())).unwrap();
            request.metadata_mut().remove(header);
            let refusal = Introduction::from_metadata(request.metadata()).unwrap_err();
            assert_eq!(refusal.message(), format!("{header} is missing or not text"));
        }
        let mut request = introduction().call(Request::new(())).unwrap();
        request.metadata_mut().insert(INCREMENT, "ten".parse().unwrap());
        assert_eq!(
            Introduction::from_metadata(request.metadata()).unwrap_err().message(),
            format!("{INCREMENT} is not a number")
        );
    }
}
