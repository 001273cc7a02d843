# A task of a history that was given up begins before the end of the replica's copy. It stayed in quarantine for good.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 2}
rtt: 40ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, continueAsNew, sleep 5.431s, continueAsNew, signal, continueAsNew, continueAsNew, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, child 3.055s, continueAsNew, signal, continueAsNew, continueAsNew, continueAsNew, sleep 3.055s, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
duration: 32s
steps:
  - {at: 588ms, backup: a, optional: true}
  - {at: 7.319s, secondCopy: c, for: 6.042s, optional: true}
  - {at: 14.817s, cut: [c, b], for: 8.195s, optional: true}
  - {at: 17.879s, reshard: c, shards: 2, optional: true}
  - {at: 18.286s, cut: [c, a], for: 6.798s, optional: true}
  - {at: 21.919s, failWorkers: b, for: 2.305s, optional: true}
  - {at: 22s, damageTable: a, table: histories, how: dropRows, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100221
