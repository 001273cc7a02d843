# The audit of a handover read the new active cluster while that ran on an empty database.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 2}
retention: 50m
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 3.447s, signal, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 6.982s, signal, activity work 1.039s, signal, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 3s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 10.655s, backup: b, optional: true}
  - {at: 15.899s, missingVolume: a, for: 10.052s, optional: true}
  - {at: 18.835s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 18.874s, cut: [a, b], for: 25.109s, optional: true}
  - {at: 19.374s, meridian: failover shop --to b --percent 40, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: failover shop --to c, mayFail: true, via: c, optional: true}
  - {after: 3s, meridian: placement shop --coalesce, mayFail: true, via: c, optional: true}
  - {at: 20.896s, cut: [b, a], for: 2.284s, optional: true}
  - {at: 21.053s, damage: b, how: dropItem, optional: true}
  - {damage: b, how: changeItem, optional: true}
  - {damage: b, how: dropItem, optional: true}
  - {at: 21.598s, after: 0s, isolate: c, for: 2.309s, optional: true}
  - {after: 4.172s, isolate: c, for: 2.026s, optional: true}
  - {after: 5.053s, isolate: c, for: 1.32s, optional: true}
  - {at: 22s, meridian: quorum remove a, mayFail: true, via: c, optional: true}
  - {after: 3s, meridian: quorum add a, mayFail: true, via: c, optional: true}
finally:
  - {followAdvice: c, mayFail: true}
  - {after: 4s, meridian: quorum add a, mayFail: true, via: c}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 105286
