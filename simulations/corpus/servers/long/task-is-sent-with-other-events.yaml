# A run went back in time before one of its tasks was sent. The task then carried other events than it named, and stayed in quarantine for good.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote-or-wait}
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 3.939s, activity work 1.328s, signal, signal], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 5.821s, isolate: a, for: 6.216s, optional: true}
  - {at: 8.188s, cut: [b, a], for: 7.393s, optional: true}
  - {at: 9.846s, backup: b, optional: true}
  - {at: 11.41s, cut: [b, a], for: 11.155s, optional: true}
  - {at: 11.625s, damage: b, how: changeItem, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: changeRecord, optional: true}
  - {damage: b, how: rollBack, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107364
