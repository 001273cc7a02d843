# A cluster is restored while it has no replica, and is asked for a graceful failover before the quorum has readmitted it.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 813ms, child 813ms, signal, signal, sleep 6.02s], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [child 1.182s, sleep 3.995s, activity work 1.182s], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, driftClock: a, by: -10ms, for: 30.752s, optional: true}
  - {at: 5.441s, kill: a, for: 7.46s, optional: true}
  - {at: 10.742s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {after: 500ms, meridian: failover shop --to a --percent 40, mayFail: true, via: a, optional: true}
  - {at: 13.544s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: terminate, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 14.616s, backup: b, optional: true}
  - {at: 15s, cut: [b, a], for: 5.5s, optional: true}
  - {at: 15.164s, skewClock: a, by: 300ms, for: 11.83s, optional: true}
  - {at: 16.737s, rewind: 4.59s, namespace: shop, mayFail: true, optional: true}
  - {at: 17.765s, meridian: failover shop --to a, mayFail: true, via: a, optional: true}
  - {at: 18.255s, cut: [a, b], oneWay: true, for: 2.832s, optional: true}
  - {at: 20s, restore: b, optional: true}
  - {at: 21.744s, meridian: failover shop --to a, mayFail: true, via: a, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 81161
