# The active cluster loses its namespace records. It acknowledges a write that its replica lacks.
clusters:
  a: {processes: 2, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 2, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 51ms, nexus 51ms, update], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [nexus 850ms, activity work 850ms], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 5.28s, cut: [c, b], for: 8.528s, optional: true}
  - {at: 7.304s, backup: a, optional: true}
  - {at: 10.225s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: cancel, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 11.494s, damageTable: a, table: namespaces, how: dropRows, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 20030
