# A clock is 30 seconds ahead, so one cluster erases runs before the other. A drill must not count them as different.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 3, shards: 2}
  c: {processes: 2, shards: 2}
rtt: 40ms
retention: 11s
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s, nexus 2.919s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
duration: 32s
steps:
  - {at: 0s, skewClock: a, by: 30s, for: 21.435s, optional: true}
  - {at: 0s, driftClock: a, by: -1ms, for: 30.194s, optional: true}
  - {at: 412ms, backup: b, optional: true}
  - {at: 3s, meridian: drill run shop --to b --stay 3s, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: a, result: Completed, optional: true}
  - {at: 12.574s, backup: c, optional: true}
  - {at: 14s, cut: [b, a], for: 6.355s, optional: true}
  - {at: 14.026s, cut: [c, a], for: 5.922s, optional: true}
  - {at: 15.685s, cut: [c, a], for: 2.599s, optional: true}
  - {at: 15.829s, meridian: failover shop --to a --percent 40, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: failover shop --to c, mayFail: true, via: c, optional: true}
  - {after: 12s, meridian: placement shop --coalesce, mayFail: true, via: c, optional: true}
  - {at: 15.924s, damage: c, how: changeItem, optional: true}
  - {damage: c, how: dropItem, optional: true}
  - {damage: c, how: dropTask, optional: true}
  - {damage: c, how: changeItem, optional: true}
  - {at: 15.935s, isolate: a, for: 12.835s, optional: true}
  - {at: 16.786s, cut: [c, b], for: 3.319s, optional: true}
  - {at: 17.82s, cut: [c, b], for: 2.796s, optional: true}
  - {at: 18.025s, damageTable: b, table: replicationTasks, how: rollBack, optional: true}
  - {at: 20.024s, secondCopy: a, for: 3.173s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91326
