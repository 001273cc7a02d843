# A cluster that is cut off crashes, and loses queue rows that its shard record had not counted. The replica confirmed a write that it lacked.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 40ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 300ms, sleep 2.74s, continueAsNew, update, continueAsNew, signal, continueAsNew, nexus 2.74s, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [update, continueAsNew, signal, continueAsNew, sleep 5.941s, continueAsNew, signal, continueAsNew, nexus 660ms, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 3s, meridian: evacuate a --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 14.269s, backup: b, optional: true}
  - {at: 19.189s, kill: b, for: 100ms, optional: true}
  - {at: 21.711s, cut: [b, a], for: 4.757s, optional: true}
  - {at: 22s, damageTable: b, table: replicationTasks, how: dropRows, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 71517
