# A replica returns with three damaged runs, and the active cluster is lost within two seconds. The quorum still called the namespace protected, although nothing could take over.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
witnesses: [w]
retention: 13s
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s, child 1.877s, continueAsNew, signal, sleep 1.877s, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 3s, signal, activity work 804ms, signal, update], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 6.55s, backup: b, optional: true}
  - {at: 12.973s, cut: [b, a], for: 8.862s, optional: true}
  - {at: 14.55s, kill: b, for: 14s, optional: true}
  - {kill: w, for: 14s, optional: true}
  - {after: 6s, meridian: failover shop --to a --force --without-quorum --yes, mayFail: true, via: a, optional: true}
  - {at: 16.905s, damage: b, how: changeRecord, optional: true}
  - {damage: b, how: changeItem, optional: true}
  - {damage: b, how: changeRecord, optional: true}
  - {at: 17.985s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {at: 30.215s, kill: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107013
