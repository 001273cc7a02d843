# A learner still named a leader that had stepped down, so `quorum rebuild` was advised and refused.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, nexus 538ms, signal], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [nexus 1.142s, signal, continueAsNew, signal], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, cut: [b, a], for: 7.45s, optional: true}
  - {at: 0s, cut: [c, a], for: 6.833s, optional: true}
  - {at: 1.89s, backup: c, optional: true}
  - {at: 4.655s, cut: [c, b], for: 4.444s, optional: true}
  - {at: 4.906s, damageTable: c, table: all, how: rollBack, optional: true}
  - {at: 8.839s, isolate: b, for: 24.837s, optional: true}
  - {at: 9.742s, rewind: 7.829s, namespace: shop, mayFail: true, optional: true}
  - {at: 9.907s, switchDatabase: b, optional: true}
  - {at: 11.536s, meridian: failover shop --to b --force --yes, mayFail: true, via: b, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104628
