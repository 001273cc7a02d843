# The active cluster goes back to a snapshot. A third cluster becomes the replica without the writes that the snapshot lacks.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
  c: {processes: 1, shards: 2}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 4.508s, signal, signal, continueAsNew, nexus 4.508s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, sleep 4.484s, signal, nexus 940ms, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: damaged, namespace: shop, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal], mayFail: true, optional: true}
  - {at: 3.771s, backup: a, optional: true}
  - {at: 18.32s, kill: a, for: 100ms, optional: true}
  - {at: 18.646s, cut: [c, a], for: 4.687s, optional: true}
  - {at: 20.538s, meridian: hold shop --task-queue meridian-scenario, mayFail: true, via: c, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 20.698s, damage: a, how: changeEvents, workflow: damaged, optional: true}
  - {damage: b, how: changeEvents, workflow: damaged, optional: true}
  - {damage: c, how: changeEvents, workflow: damaged, optional: true}
  - {at: 20.83s, meridian: quorum pause, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: quorum resume, mayFail: true, via: a, optional: true}
  - {at: 20.967s, cut: [w, c], oneWay: true, for: 2.782s, optional: true}
  - {at: 21.933s, cut: [b, a], for: 3.527s, optional: true}
  - {at: 22s, damageTable: a, table: all, how: rollBack, optional: true}
  - {at: 22s, after: 0s, cut: [b, c], for: 2.269s, optional: true}
  - {after: 4.666s, cut: [b, c], for: 2.318s, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
  - {after: 4s, meridian: quorum resume, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 2076
