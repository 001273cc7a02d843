# Only the old side had the writes of the IDs that had just moved, and it was not in the in-sync set.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 37s
steps:
  - {at: 3s, meridian: failover shop --to b --prefix load-1-, via: b}
  - {at: 6.67s, meridian: failover shop --to b --percent 40, via: b, mayFail: true}
  - {at: 7.02s, kill: b, for: 26s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
