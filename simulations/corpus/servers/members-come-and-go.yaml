# The operator dies while a cluster is added, and finishes the procedure later.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
  d: {shards: 2, spare: true}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 26s
steps:
  - {at: 3s, meridian: quorum remove w, via: a}
  - {after: 3s, meridian: "quorum add --witness @w", via: a}
  - {at: 11.357s, meridian: "cluster add @d", via: a, killAfter: 400ms, mayFail: true}
  - {at: 11.781s, meridian: "cluster add @d", via: a, mayFail: true}
  - {at: 12.757s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 17.47s, meridian: failover shop --to b, via: b}
  - {meridian: cluster move a --to b, via: b}
  - {meridian: cluster retire a --yes, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
