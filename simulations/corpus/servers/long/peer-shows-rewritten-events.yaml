# A cluster goes on from a snapshot, and writes events again. Only the peer that has the original can notice.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 2}
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote-or-wait}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, continueAsNew, signal], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, activity work 587ms, continueAsNew, signal, signal, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
duration: 32s
steps:
  - {at: 0s, skewClock: b, by: -70s, for: 30.159s, optional: true}
  - {at: 0s, skewClock: a, by: 300ms, for: 31.347s, optional: true}
  - {at: 0s, driftClock: a, by: -1ms, for: 30.201s, optional: true}
  - {at: 3s, meridian: evacuate a --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 5.563s, backup: b, optional: true}
  - {at: 15.201s, kill: b, for: 100ms, optional: true}
  - {at: 15.954s, cut: [b, a], for: 4.488s, optional: true}
  - {at: 16.174s, damageTable: b, table: all, how: rollBack, optional: true}
  - {at: 16.236s, cut: [c, b], oneWay: true, for: 9.037s, optional: true}
  - {at: 17.22s, meridian: hold shop --task-queue meridian-scenario, mayFail: true, via: b, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: c, optional: true}
  - {at: 19.428s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: b, optional: true}
  - {at: 19.75s, secondCopy: a, for: 10.014s, optional: true}
  - {at: 22s, breakLink: [a, b], for: 12.951s, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: c}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50107
