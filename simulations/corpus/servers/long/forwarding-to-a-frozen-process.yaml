# One process of the active cluster is frozen. Its peer forwarded every call on the connection to that process.
clusters:
  a: {processes: 3, shards: 4}
  b: {processes: 1, shards: 1}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: manual}
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 8.156s, signal, signal, child 1.415s, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [continueAsNew, signal, child 530ms, update, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 13.556s, slowDatabase: b, by: 30ms, for: 2.159s, optional: true}
  - {at: 13.672s, freeze: a/3, for: 26.039s, optional: true}
  - {at: 19.559s, isolate: a/3, for: 2.256s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100473
