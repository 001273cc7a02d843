# An update was refused while its workflow task kept timing out, as in Temporal. The load took that for a violation.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: manual}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s, signal, nexus 76ms, update, signal], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 300ms, nexus 502ms, update, signal, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 11.666s, meridian: namespace soft-delete shop, mayFail: true, via: b, optional: true}
  - {after: 3s, meridian: namespace restore shop, mayFail: true, via: a, optional: true}
  - {at: 11.831s, secondCopy: a, for: 12.554s, optional: true}
  - {at: 12.352s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {at: 15.342s, driftClock: a, by: -10ms, for: 24.596s, optional: true}
  - {at: 15.48s, fullDatabase: a, for: 1.57s, optional: true}
  - {at: 18.199s, replicateTo: [a], namespace: shop, mayFail: true, optional: true}
  - {after: 3s, replicateTo: [a, b], namespace: shop, mayFail: true, optional: true}
  - {at: 19.25s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 19.895s, kill: a, for: 9.782s, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: a}
  - {after: 4s, replicateTo: [a, b], namespace: shop, mayFail: true}
  - {after: 4s, meridian: failover shop --to a, mayFail: true, via: a}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: a}
  - {replicateTo: [a, b], namespace: shop, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107223
