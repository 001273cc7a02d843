# `placement --coalesce` bypasses the quorum's log, so the namespace has no replica for a moment. If its cluster dies then, it waits
# for an operator.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 37s
steps:
  - {at: 3s, meridian: failover shop --to b --prefix load-1-, via: b, mayFail: true}
  - {meridian: failover shop --to a, via: a, mayFail: true}
  - {after: 3s, meridian: placement shop --coalesce, via: a, mayFail: true}
  - {at: 7.01s, kill: a, for: 26s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
