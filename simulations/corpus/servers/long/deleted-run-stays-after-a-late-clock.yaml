# A run is deleted while the active cluster's clock is an hour behind. The correction of the clock does not delay the run's erasure.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 1}
  d: {processes: 1, shards: 2, spare: true}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s, signal, signal], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 300ms, signal, child 237ms, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
duration: 32s
steps:
  - {at: 0s, start: reused, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, skewClock: c, by: -60m, for: 16.54s, optional: true}
  - {at: 7.786s, cutNameServer: b, for: 955ms, optional: true}
  - {kill: b, for: 300ms, optional: true}
  - {at: 8.017s, meridian: failover shop --to c, mayFail: true, via: c, optional: true}
  - {at: 11.867s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: terminate, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 12.039s, cut: [a, c], for: 8.411s, optional: true}
  - {at: 12.568s, driftClock: b, by: -1ms, for: 11.127s, optional: true}
  - {at: 12.956s, backup: b, optional: true}
  - {at: 13.207s, meridian: drill run shop --to b --stay 4s, mayFail: true, via: a, optional: true}
  - {at: 13.428s, meridian: quorum pause, mayFail: true, via: c, optional: true}
  - {after: 500ms, meridian: quorum resume, mayFail: true, via: a, optional: true}
  - {at: 15.96s, cut: [a, b], for: 2.369s, optional: true}
  - {at: 16.106s, damage: b, how: dropTask, optional: true}
  - {at: 16.498s, fullDatabase: c, for: 1.918s, optional: true}
  - {at: 16.806s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 300ms, start: reused, namespace: shop, steps: [], mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {at: 16.847s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 17.265s, after: 0s, isolate: c, for: 1.242s, optional: true}
  - {after: 2.071s, isolate: c, for: 2.078s, optional: true}
  - {after: 5.995s, isolate: c, for: 2.886s, optional: true}
  - {at: 17.914s, isolate: a, for: 2.889s, optional: true}
  - {at: 17.997s, kill: a, for: 643ms, optional: true}
  - {at: 20.496s, meridian: cluster add @d, mayFail: true, via: b, optional: true}
  - {at: 21.276s, breakLink: [c, a], for: 6.77s, optional: true}
finally:
  - {followAdvice: b, mayFail: true}
  - {after: 4s, meridian: failover shop --to b, mayFail: true, via: b}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: b}
  - {after: 4s, meridian: cluster add @d, mayFail: true, via: b}
  - {after: 4s, meridian: quorum resume, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 71484
