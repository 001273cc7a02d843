# The quorum sent the IDs of a failed canary back to its target.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 20s
steps:
  - {at: 3s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", via: b, mayFail: true}
  - {at: 4.2s, kill: b, for: 12s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
