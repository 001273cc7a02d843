# A write of a peer's record had an unknown outcome, and `cluster add` then took that write for a concurrent change.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 4}
  d: {processes: 1, shards: 2, spare: true}
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [update, signal, child 833ms], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, update], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 3.44s, fullDatabase: a, for: 8.968s, optional: true}
  - {at: 9.942s, skewClock: b, by: 4s, for: 252ms, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 12.286s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: cancel, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 13.059s, flakyDatabase: a, for: 23.614s, optional: true}
  - {at: 13.201s, upgrade: b/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: b, optional: true}
  - {at: 14.246s, meridian: cluster add @d, mayFail: true, via: b, optional: true}
  - {at: 17.12s, meridian: evacuate c --force --yes, mayFail: true, via: b, optional: true}
  - {at: 17.624s, meridian: failover shop --to c, mayFail: true, via: c, optional: true}
  - {at: 18.777s, slowDatabase: a, by: 900ms, for: 2.243s, optional: true}
  - {at: 19.145s, failWorkers: a, for: 11.457s, optional: true}
  - {at: 20.12s, meridian: failback c, mayFail: true, via: b, optional: true}
  - {at: 20.308s, meridian: drill run shop --to b --stay 4s --percent 40, mayFail: true, via: c, optional: true}
finally:
  - {followAdvice: b, mayFail: true}
  - {after: 4s, meridian: failover shop --to b, mayFail: true, via: b}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: b}
  - {after: 4s, meridian: cluster add @d, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104608
