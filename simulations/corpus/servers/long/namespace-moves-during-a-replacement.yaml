# A namespace fails over to a new cluster before `cluster replace` has ended. Running the command again ends the replacement.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: manual}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s, update], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 3s, update, nexus 2.359s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 7.978s, meridian: drill run shop --to b --stay 4s, killAfter: 445ms, mayFail: true, via: a, optional: true}
  - {at: 20.076s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 20.135s, cut: [a, b], for: 23.017s, optional: true}
  - {at: 20.334s, kill: b, for: 2.149s, optional: true}
  - {at: 20.782s, slowDatabase: b, by: 30ms, for: 6.57s, optional: true}
  - {at: 21.187s, kill: a, for: 14s, optional: true}
  - {kill: w, for: 14s, optional: true}
  - {loseDatabase: a, optional: true}
  - {loseDatabase: w, optional: true}
  - {after: 6s, meridian: failover shop --to b --force --without-quorum --yes, mayFail: true, via: b, optional: true}
  - {at: 22s, cut: [a, b], oneWay: true, for: 3.215s, optional: true}
  - {at: 22s, freeze: w, for: 1.512s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 71355
