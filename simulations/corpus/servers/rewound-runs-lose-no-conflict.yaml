# A rewind replaces runs that had continued as new. The standby does not take them for losers of a conflict.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 40ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [child 588ms, continueAsNew, activity work 588ms, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [update, continueAsNew, child 2.451s, continueAsNew, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 11.185s, rewind: 10.264s, namespace: shop, mayFail: true, optional: true}
  - {at: 14.594s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 80002
