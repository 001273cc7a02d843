# The active cluster of an asynchronous namespace loses its database. After the failover a caller waits for its Nexus operation for good.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 1}
  c: {processes: 1, shards: 2}
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: local}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s, nexus 515ms, update], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, update, nexus 835ms, activity work 835ms], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 4.71s, slowLink: [c, b], by: 3s, for: 26.595s, optional: true}
  - {at: 6.166s, isolate: b, for: 2.159s, optional: true}
  - {at: 6.344s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: a, optional: true}
  - {at: 7.14s, loseDatabase: a, optional: true}
  - {after: 6s, meridian: evacuate a --force --yes, mayFail: true, via: b, optional: true}
  - {meridian: cluster replace a --yes, mayFail: true, via: b, optional: true}
  - {meridian: failback a, mayFail: true, via: b, optional: true}
  - {at: 10.575s, rewind: 6.549s, namespace: shop, mayFail: true, optional: true}
  - {after: 1.173s, rewind: 5.514s, namespace: shop, mayFail: true, optional: true}
  - {at: 17.99s, reshard: b, shards: 1, optional: true}
  - {at: 19.443s, cut: [a, b], for: 6.172s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 83044
