# The lost majority comes back after a failover without the quorum.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: local, minimumStay: 10s}
  bills: {mode: automatic, durability: local, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 19s
steps:
  - {at: 3s, kill: a, for: 12.238s}
  - {kill: w, for: 12.238s}
  - {at: 9s, meridian: failover shop --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {meridian: failover bills --to b --force --without-quorum --yes, via: b, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
