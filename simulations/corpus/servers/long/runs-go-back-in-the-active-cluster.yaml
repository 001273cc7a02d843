# An older copy of the runs is put back in the active cluster, while callers wait for Nexus operations.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 2, shards: 2}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 5.704s, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [update, nexus 1.948s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 3s, meridian: drill run shop --to b --stay 3s --percent 40, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: a, result: Completed, optional: true}
  - {at: 12.293s, backup: a, optional: true}
  - {at: 14s, cut: [b, a], for: 6.431s, optional: true}
  - {at: 14.499s, kill: a, for: 100ms, optional: true}
  - {at: 16.246s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 17.64s, upgrade: a/1, optional: true}
  - {after: 1s, downgrade: a/1, optional: true}
  - {upgrade: a/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: a, optional: true}
  - {at: 17.976s, flakyDatabase: a, for: 3.215s, optional: true}
  - {at: 19.058s, secondCopy: b, for: 7.583s, optional: true}
  - {at: 19.235s, damageTable: a, table: runs, how: rollBack, optional: true}
  - {at: 19.632s, meridian: quorum pause, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: quorum resume, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: quorum resume, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50080
