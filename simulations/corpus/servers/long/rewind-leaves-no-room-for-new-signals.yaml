# A rewind fills a history almost to its limit. Signals that arrive next exceed the limit, and the server terminates the run.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 4}
witnesses: [w]
rtt: 40ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [update, continueAsNew, sleep 758ms, continueAsNew, nexus 700ms, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [nexus 7.734s, continueAsNew, continueAsNew, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 3.998s, meridian: group set all shop, mayFail: true, via: a, optional: true}
  - {at: 4.07s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {at: 8s, rewind: 5.506s, namespace: shop, mayFail: true, optional: true}
  - {after: 4.438s, rewind: 9.006s, namespace: shop, mayFail: true, optional: true}
  - {at: 20.177s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {after: 3s, meridian: failover shop --to a, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: placement shop --coalesce, mayFail: true, via: a, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 83427
