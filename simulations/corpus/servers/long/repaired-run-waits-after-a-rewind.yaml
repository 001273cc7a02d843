# A run that was rolled back, terminated and rewound waited for good.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: manual}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 6.226s, sleep 6.226s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 1.2s], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 3s, meridian: failover shop --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 4.22s, backup: b, optional: true}
  - {at: 14.824s, backup: a, optional: true}
  - {at: 15.165s, cut: [b, a], for: 7.178s, optional: true}
  - {at: 16.342s, cutNameServer: b, for: 12.306s, optional: true}
  - {kill: b, for: 300ms, optional: true}
  - {at: 17.364s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {at: 17.634s, breakLink: [a, b], for: 6.003s, optional: true}
  - {at: 17.866s, meridian: hold shop --task-queue meridian-scenario, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 17.881s, secondCopy: a, for: 8.638s, optional: true}
  - {at: 17.993s, fullDatabase: b, for: 2.669s, optional: true}
  - {at: 18.277s, isolate: a, for: 522ms, optional: true}
  - {at: 19.902s, damage: b, how: rollBack, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {at: 20.947s, kill: a, for: 100ms, optional: true}
  - {at: 21.294s, damageTable: a, table: documents, how: rollBack, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50162
