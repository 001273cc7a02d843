//! `meridian cluster shards`: the owners of the shards.

use std::{collections::BTreeMap, fmt};

use os::Failed;
use proto::meridian::membership::v1::{
    ListShardsRequest, ShardInfo, membership_service_client::MembershipServiceClient,
};
use reports::{table::Table, text::Text};
use serde::Serialize;

use crate::{CommandResult, Output, connection::Address};

/// Fetch and print the shard owners.
pub(super) async fn show(address: &Address, output: Output) -> Result<(), Failed> {
    let mut client = MembershipServiceClient::new(address.connect().await?);
    let response = client.list_shards(ListShardsRequest {}).await;
    let shards = response.map_err(|status| address.failed("list the shards", &status))?.into_inner().shards;
    Owners::new(shards).write(output)
}

/// Each owner with its shards, sorted by address. Unowned shards are listed under an empty address.
#[derive(Debug, Serialize)]
struct Owners {
    owners: Vec<Owner>,
}

#[derive(Debug, Serialize)]
struct Owner {
    address: Text,
    host: Text,
    shards: Vec<u32>,
}

impl Owners {
    fn new(shards: Vec<ShardInfo>) -> Self {
        let mut owners: BTreeMap<(String, String), Vec<u32>> = BTreeMap::new();
        for shard in shards {
            owners.entry((shard.address, shard.host)).or_default().push(shard.shard_id);
        }
        let owner = |((address, host), shards): ((String, String), _)| Owner {
            address: address.into(),
            host: host.into(),
            shards,
        };
        Self { owners: owners.into_iter().map(owner).collect() }
    }
}

impl fmt::Display for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["ADDRESS", "HOST", "COUNT", "SHARDS"]);
        for Owner { address, host, shards } in &self.owners {
            let (address, host) = match address.as_str().is_empty() {
                true => ("unowned".to_owned(), String::new()),
                false => (address.cell(), host.cell()),
            };
            table.row([address, host, shards.len().to_string(), ranges(shards)]);
        }
        table.fmt(f)
    }
}

/// Format ascending numbers, collapsing consecutive ones to a range such as `3-5`.
pub(super) fn ranges(numbers: &[u32]) -> String {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for number in numbers {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ => ranges.push((*number, *number)),
        }
    }
    let range = |(first, last): &(u32, u32)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners() -> Owners {
        let shard = |shard_id, host: &str| {
            let address = if host.is_empty() { String::new() } else { format!("{host}:7234") };
            ShardInfo { shard_id, address, host: host.into() }
        };
        Owners::new(vec![shard(1, "h2"), shard(2, "h1"), shard(3, "h2"), shard(4, "h2"), shard(5, "h2"), shard(6, "")])
    }

    #[test]
    fn text() {
        let expected = "\
ADDRESS  HOST  COUNT  SHARDS
unowned        1      6
h1:7234  h1    1      2
h2:7234  h2    4      1,3-5
";
        assert_eq!(owners().render(Output::Text), expected);
    }

    #[test]
    fn json() {
        let value: serde_json::Value = serde_json::from_str(&owners().render(Output::Json)).unwrap();
        let expected = serde_json::json!({"address": "h2:7234", "host": "h2", "shards": [1, 3, 4, 5]});
        assert_eq!(value["owners"][2], expected);
    }
}
