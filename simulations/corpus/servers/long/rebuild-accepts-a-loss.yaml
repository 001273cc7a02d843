# An advised rebuild says that writes may be lost, and the audit still demanded that its failover lacks none.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 1}
  c: {processes: 1, shards: 1}
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, signal, update], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [child 1.487s, update, signal], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 3.081s, meridian: drill run shop --to c --stay 4s, mayFail: true, via: a, optional: true}
  - {at: 5.219s, cutNameServer: b, for: 12.049s, optional: true}
  - {kill: b, for: 300ms, optional: true}
  - {at: 5.478s, switchDatabase: a, optional: true}
  - {at: 7.728s, loseDatabase: c, optional: true}
  - {at: 21.495s, meridian: hold shop --for 9s, mayFail: true, via: c, optional: true}
  - {after: 12s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 22s, fullDatabase: b, for: 9.322s, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 105265
