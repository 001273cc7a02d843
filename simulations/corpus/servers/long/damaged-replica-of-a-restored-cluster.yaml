# The active cluster is restored while its replica has damaged runs. No repair was possible, so the namespace stayed down.
clusters:
  a: {processes: 3, shards: 2}
  b: {processes: 2, shards: 1}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [update, nexus 758ms], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [update], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 7.738s, backup: b, optional: true}
  - {at: 11.268s, upgrade: b/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: b, optional: true}
  - {upgrade: b/2, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: b, optional: true}
  - {at: 15.07s, rewind: 10.33s, namespace: shop, mayFail: true, optional: true}
  - {after: 3.017s, rewind: 9.906s, namespace: shop, mayFail: true, optional: true}
  - {at: 15.352s, switchDatabase: a, optional: true}
  - {at: 15.509s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 15.643s, damage: b, how: changeItem, optional: true}
  - {damage: b, how: dropTask, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: dropItem, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 102084
