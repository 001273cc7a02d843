# A run closes while a clock is an hour behind, and the only cluster that has seen the skew loses its database.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 873ms, continueAsNew, sleep 6.585s, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [child 630ms, continueAsNew, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, skewClock: b, by: 300ms, for: 24.314s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 8.974s, flakyDatabase: b, for: 1.979s, optional: true}
  - {at: 11.188s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {at: 12.401s, slowDatabase: a, by: 900ms, for: 957ms, optional: true}
  - {at: 13.371s, skewClock: a, by: -60m, for: 640ms, optional: true}
  - {at: 13.86s, freeze: b, for: 9.363s, optional: true}
  - {at: 15.324s, loseDatabase: a, optional: true}
  - {after: 6s, meridian: evacuate a --force --yes, mayFail: true, via: b, optional: true}
  - {meridian: cluster replace a --yes, mayFail: true, via: b, optional: true}
  - {meridian: failback a, mayFail: true, via: b, optional: true}
  - {at: 18.637s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91584
