# A replica fetches the record of a namespace from its peer, if its own is unreadable.
clusters: [a, b]
witnesses: [w]
rtt: 40ms
retention: 14s
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [continueAsNew, signal, signal, nexus 634ms], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, nexus 1.273s, update, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 3.659s, backup: b, optional: true}
  - {at: 20.235s, cut: [w, b], oneWay: true, for: 2.886s, optional: true}
  - {at: 21.021s, damageTable: b, table: namespaces, how: truncateRows, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50192
