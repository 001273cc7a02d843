# An operator gives up lost events. The tasks that name them must leave the peer's quarantine, and callers must ask their handlers.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 6.53s, sleep 6.53s, update, child 661ms], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 1.196s, update, nexus 1.196s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 9.347s, backup: a, optional: true}
  - {at: 10.522s, cut: [b, a], for: 7.344s, optional: true}
  - {at: 13.947s, damageTable: a, table: histories, how: dropRows, optional: true}
  - {at: 14.137s, batch: reset, matching: "WorkflowId STARTS_WITH 'load-1-'", namespace: shop, mayFail: true, optional: true}
  - {after: 714ms, rewind: 12.945s, namespace: shop, mayFail: true, optional: true}
  - {at: 14.349s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91342
