# A database that lacks a task is copied to another number of shards. The checker of queues objected.
clusters:
  a: {processes: 2, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 21s
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, continueAsNew, signal, continueAsNew, update, continueAsNew, activity work 438ms, continueAsNew, continueAsNew, continueAsNew, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, signal, continueAsNew, activity work 603ms, continueAsNew, update, continueAsNew, nexus 6.603s, continueAsNew, continueAsNew, continueAsNew, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 8.019s, backup: b, optional: true}
  - {at: 11.357s, damage: b, how: dropTask, optional: true}
  - {at: 11.939s, reshard: b, shards: 4, optional: true}
  - {at: 13.402s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 13.542s, loseDatabase: a, optional: true}
  - {after: 6s, meridian: evacuate a --force --yes, mayFail: true, via: b, optional: true}
  - {meridian: cluster replace a --yes, mayFail: true, via: b, optional: true}
  - {meridian: failback a, mayFail: true, via: b, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 102425
