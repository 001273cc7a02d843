# An operator discards a Nexus handler that no cluster has intact. Its caller waited for good.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 14s
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 1.391s, continueAsNew, signal, continueAsNew, activity work 1.391s, continueAsNew, signal, continueAsNew, continueAsNew, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [activity work 1.291s, continueAsNew, signal, continueAsNew, continueAsNew, continueAsNew, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: reused, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 410ms, backup: b, optional: true}
  - {at: 5.806s, meridian: hold shop --task-queue meridian-scenario, killAfter: 97ms, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 8s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 300ms, start: reused, namespace: shop, steps: [], mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {after: 4.919s, rewind: 5.033s, namespace: shop, mayFail: true, optional: true}
  - {at: 8.216s, backup: a, optional: true}
  - {at: 8.425s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 9.324s, cut: [b, a], for: 3.315s, optional: true}
  - {at: 9.556s, damage: b, how: changeEvents, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: dropItem, optional: true}
  - {at: 10.565s, cut: [b, a], for: 5.952s, optional: true}
  - {at: 13.239s, cut: [a, b], for: 5.525s, optional: true}
  - {at: 13.477s, flakyDatabase: a, for: 1.95s, optional: true}
  - {at: 13.819s, damageTable: a, table: clusters, how: truncateRows, optional: true}
  - {at: 14.781s, breakLink: [a, b], for: 7.854s, optional: true}
  - {at: 15.35s, failWorkers: a, for: 24.57s, optional: true}
  - {at: 17.172s, isolate: w, for: 3.373s, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 102186
