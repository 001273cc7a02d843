# A run goes back in time in a cluster whose disk is often full. The copies differed for over eight minutes. The cause is not confirmed.
clusters:
  a: {processes: 3, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 3s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: rolled, namespace: shop, steps: [signal, signal, signal], mayFail: true, optional: true}
  - {at: 3.564s, backup: a, optional: true}
  - {after: 500ms, signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 4.26s, switchDatabase: b, optional: true}
  - {at: 4.298s, meridian: policy shop --mode automatic --durability local, mayFail: true, via: a, optional: true}
  - {at: 4.423s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
  - {at: 5.564s, damage: a, how: rollBack, workflow: rolled, optional: true}
  - {signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 8.584s, flakyDatabase: a, for: 23.15s, optional: true}
  - {at: 8.644s, cutNameServer: b, for: 9.217s, optional: true}
  - {kill: b, for: 300ms, optional: true}
  - {at: 21.388s, meridian: cluster drain a-1, mayFail: true, via: a, optional: true}
  - {after: 10.325s, meridian: cluster resume a-1, mayFail: true, via: a, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
  - {meridian: cluster resume a-1, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104199
