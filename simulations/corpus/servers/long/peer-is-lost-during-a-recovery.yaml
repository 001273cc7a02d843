# A cluster takes a switchover for a restore, and its only peer then loses its database. As a learner it still named a leader, and advised no rebuild.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
witnesses: [w]
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: local}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, child 1.317s, continueAsNew, signal, sleep 1.317s], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [continueAsNew, signal, signal, sleep 6.032s, child 6.032s, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 4.803s, meridian: evacuate a, killAfter: 675ms, mayFail: true, via: b, optional: true}
  - {at: 5.628s, skewClock: b, by: 30s, for: 1.274s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 14.958s, upgrade: a/1, optional: true}
  - {after: 1s, downgrade: a/1, optional: true}
  - {upgrade: a/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, killAfter: 3ms, mayFail: true, via: a, optional: true}
  - {at: 17.664s, switchDatabase: b, optional: true}
  - {at: 19.599s, loseDatabase: a, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104016
