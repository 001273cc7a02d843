# A run has lost its events, and flushes a buffered signal behind the hole.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [child 744ms, continueAsNew, signal, signal], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [child 4.129s, signal, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, cut: [b, a], for: 8.119s, optional: true}
  - {at: 1.686s, backup: a, optional: true}
  - {at: 1.911s, kill: a, for: 100ms, optional: true}
  - {at: 3.506s, damageTable: a, table: histories, how: dropRows, optional: true}
  - {at: 3.843s, meridian: policy shop --mode automatic --durability local, mayFail: true, via: a, optional: true}
  - {at: 8.202s, backup: b, optional: true}
  - {at: 8.383s, meridian: drill schedule once shop --to b --stay 4s --yes --forced, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: drill unschedule once, mayFail: true, via: a, optional: true}
  - {at: 8.537s, damage: b, how: changeItem, optional: true}
  - {damage: b, how: dropItem, optional: true}
  - {damage: b, how: dropItem, optional: true}
  - {damage: b, how: changeRecord, optional: true}
  - {damage: b, how: changeItem, optional: true}
  - {at: 9.822s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 11.288s, meridian: failover shop --to a --prefix load-1-, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: placement shop --coalesce, mayFail: true, via: b, optional: true}
  - {at: 11.476s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 500ms, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
  - {at: 14.028s, isolate: w, for: 5.877s, optional: true}
  - {at: 15.382s, failWorkers: a, for: 1.522s, optional: true}
finally:
  - {after: 4s, meridian: drill unschedule once, mayFail: true, via: a}
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91551
