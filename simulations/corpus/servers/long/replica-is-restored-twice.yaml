# A replica confirms a write, and is restored again before the caller has repeated its call.
clusters:
  a: {processes: 3, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 300ms, nexus 5.952s, signal], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, signal, nexus 153ms], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, backup: b, as: first, optional: true}
  - {at: 718ms, backup: b, optional: true}
  - {at: 6.403s, backup: a, optional: true}
  - {at: 7.532s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 7.581s, reshard: a, shards: 4, optional: true}
  - {at: 7.647s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
  - {at: 8.519s, skewClock: w, by: -70s, for: 1.585s, optional: true}
  - {at: 10.261s, meridian: failover shop --to b --percent 40, mayFail: true, via: b, optional: true}
  - {after: 500ms, meridian: failover shop --to a --prefix load-1-, mayFail: true, via: a, optional: true}
  - {at: 10.308s, failWorkers: b, for: 11.606s, optional: true}
  - {at: 12.886s, damage: a, how: changeRecord, optional: true}
  - {damage: a, how: dropTask, optional: true}
  - {damage: a, how: changeEvents, optional: true}
  - {damage: a, how: rollBack, optional: true}
  - {damage: a, how: dropItem, optional: true}
  - {at: 15.427s, meridian: quorum pause, mayFail: true, via: a, optional: true}
  - {after: 500ms, meridian: quorum resume, mayFail: true, via: b, optional: true}
  - {at: 15.494s, fullDatabase: b, for: 305ms, optional: true}
  - {at: 20s, restore: b, optional: true}
  - {after: 3s, restore: b, from: first, optional: true}
  - {at: 20.089s, freeze: w, for: 2.464s, optional: true}
  - {at: 21.72s, driftClock: a, by: 10ms, for: 9.999s, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
  - {after: 4s, meridian: quorum resume, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50089
