# A run goes back in time, and is rewound before its repair. The new run missed a signal that only the original had.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 4}
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: local}
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 5.323s, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 5.632s, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: rolled, namespace: shop, steps: [signal, signal, signal], mayFail: true, optional: true}
  - {at: 4.566s, cut: [b, c], oneWay: true, for: 690ms, optional: true}
  - {at: 13.748s, backup: a, optional: true}
  - {after: 500ms, signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 15.092s, meridian: hold shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 15.565s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {after: 4.743s, rewind: 15.872s, namespace: shop, mayFail: true, optional: true}
  - {at: 15.748s, damage: a, how: rollBack, workflow: rolled, optional: true}
  - {signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 16.907s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 17.27s, slowDatabase: b, by: 200ms, for: 25.625s, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100468
