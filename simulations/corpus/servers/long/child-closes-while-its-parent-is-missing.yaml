# A child reports its close while the rows of its parent are lost. The repaired parent must ask for it.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 2}
rtt: 2ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [child 125ms, continueAsNew, signal, continueAsNew, signal, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 2.233s, backup: a, optional: true}
  - {at: 3.176s, kill: a, for: 100ms, optional: true}
  - {at: 7.97s, cut: [c, b], for: 10.955s, optional: true}
  - {at: 15.064s, cut: [c, a], for: 2.654s, optional: true}
  - {at: 15.108s, cut: [b, a], oneWay: true, for: 24.087s, optional: true}
  - {at: 15.145s, cut: [b, a], for: 1.891s, optional: true}
  - {at: 15.279s, damageTable: a, table: runs, how: dropRows, optional: true}
  - {at: 15.397s, cutNameServer: a, for: 3.223s, optional: true}
  - {kill: a, for: 300ms, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91450
