# Items are damaged while the only other copy is old. `--accept` ends in time, and the parent asks its child again.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: local}
  bills: {mode: automatic, durability: local}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s, activity work 1.462s], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, child 436ms, activity work 436ms, update], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 14.013s, backup: a, optional: true}
  - {at: 14.283s, replicateTo: [a], namespace: shop, mayFail: true, optional: true}
  - {after: 3s, replicateTo: [a, b], namespace: shop, mayFail: true, optional: true}
  - {at: 16.057s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {after: 3s, meridian: failover shop --to a --percent 40, mayFail: true, via: a, optional: true}
  - {at: 16.314s, rewind: 14.579s, namespace: shop, mayFail: true, optional: true}
  - {at: 16.951s, cut: [b, a], for: 2.366s, optional: true}
  - {at: 17.225s, damage: a, how: changeItem, optional: true}
  - {damage: a, how: changeItem, optional: true}
  - {at: 17.563s, meridian: failover shop --to a, mayFail: true, via: a, optional: true}
  - {at: 21.944s, fullDatabase: a, for: 25.405s, optional: true}
finally:
  - {after: 4s, replicateTo: [a, b], namespace: shop, mayFail: true}
  - {after: 4s, meridian: failover shop --to a, mayFail: true, via: a}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: a}
  - {replicateTo: [a, b], namespace: shop, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 80059
