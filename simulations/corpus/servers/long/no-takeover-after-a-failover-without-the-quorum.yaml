# The majority returns after a failover without the quorum. When the active region is then lost, the quorum keeps trying a graceful
# failback.
clusters:
  a: {shards: 2, processes: 2}
  b: {shards: 2, processes: 2}
  c: {shards: 2, processes: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 50s
steps:
  - {at: 3s, meridian: failover shop --to b, via: b, mayFail: true}
  - {at: 3.551s, kill: b, for: 9.019s}
  - {at: 13.57s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 17.247s, meridian: failover shop --to b, via: b}
  - {at: 22.519s, kill: a, for: 24.073s}
  - {kill: b, for: 24.073s}
  - {kill: w, for: 24.073s}
  - {at: 28.519s, meridian: failover shop --to c --force --without-quorum --yes, via: c, mayFail: true}
  - {meridian: failover bills --to c --force --without-quorum --yes, via: c, mayFail: true}
  - {at: 36.561s, kill: c, for: 10.031s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 19
