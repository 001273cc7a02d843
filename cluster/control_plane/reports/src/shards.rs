//! Lists of shards.

use std::collections::BTreeSet;

use replicator_types::ids::ShardId;

/// Formats a set of shards for a message.
pub fn format_shards(shards: &BTreeSet<ShardId>) -> String {
    let all: Vec<String> = shards.iter().take(MAX_LISTED_SHARDS).map(|shard| shard.0.to_string()).collect();
    let more = if shards.len() > MAX_LISTED_SHARDS {
        format!(" and {} more", shards.len() - MAX_LISTED_SHARDS)
    } else {
        String::new()
    };
    format!("{} {}{more}", if shards.len() == 1 { "shard" } else { "shards" }, all.join(", "))
}

/// The maximum number of shards that a message lists.
const MAX_LISTED_SHARDS: usize = 8;
