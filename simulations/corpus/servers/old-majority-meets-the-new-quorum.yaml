# The members of the old quorum come back with their stores, and every cluster is restored afterwards.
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
duration: 25s
steps:
  - {at: 3s, kill: a, for: 12.133s}
  - {kill: w, for: 12.133s}
  - {at: 9s, meridian: quorum rebuild, via: b, mayFail: true}
  - {at: 16.133s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 20.32s, backup: a, as: round-2}
  - {at: 20.32s, backup: b, as: round-2}
  - {at: 21.32s, restore: a, from: round-2}
  - {at: 21.32s, restore: b, from: round-2}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
