//! Which shards of two clusters have a stream.

use simulations::world::shard_pairs;

#[test]
fn shards_share_a_stream_when_they_share_workflows() {
    assert_eq!(shard_pairs(2, 2), [(1, 1), (2, 2)]);
    assert_eq!(shard_pairs(2, 4), [(1, 1), (1, 3), (2, 2), (2, 4)]);
    assert_eq!(shard_pairs(4, 2), [(1, 1), (2, 2), (3, 1), (4, 2)]);
}
