# The witness is removed while a restored cluster has two members. The quorum was left without a majority.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 5.544s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, skewClock: a, by: -60m, for: 20.365s, optional: true}
  - {kill: a, for: 100ms, optional: true}
  - {at: 8.711s, backup: a, optional: true}
  - {at: 8.8s, failWorkers: a, for: 3.224s, optional: true}
  - {at: 16.353s, meridian: namespace soft-delete shop, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: namespace restore shop, mayFail: true, via: a, optional: true}
  - {at: 16.372s, meridian: failover shop --to b --force --yes, mayFail: true, via: b, optional: true}
  - {at: 17.21s, restore: a, optional: true}
  - {at: 20.809s, meridian: quorum remove w, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: quorum add --witness @w, mayFail: true, via: a, optional: true}
  - {at: 22s, meridian: hold shop, mayFail: true, via: a, optional: true}
  - {after: 500ms, meridian: hold shop --release, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: a}
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
  - {followAdvice: a, mayFail: true}
  - {after: 4s, meridian: quorum add --witness @w, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100301
