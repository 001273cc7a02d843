# A failback voids the step-down with which a drill returns its IDs.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 69s
steps:
  - {at: 3s, kill: a, for: 40.311s}
  - {kill: w, for: 40.311s}
  - {at: 9s, meridian: failover shop --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {meridian: failover bills --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {at: 15.374s, kill: a, for: 27.937s}
  - {at: 44.311s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 49.489s, meridian: drill run shop --to a --stay 4s --percent 40, via: b, mayFail: true}
  - {at: 55.136s, kill: b, for: 10.029s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 950372
