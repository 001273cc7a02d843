# The quorum admits the empty store in place of the real one, and no advised command readmits the real one.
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
duration: 10s
steps:
  - {at: 3s, meridian: upgrade finalize, via: a, mayFail: true}
  - {at: 3.107s, missingVolume: a, for: 3s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
