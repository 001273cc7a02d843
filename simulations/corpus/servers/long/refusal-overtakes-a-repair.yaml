# A repair was refused for a state that another request had just repaired, and the finding outlasted the damage.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 4}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote-or-wait}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [continueAsNew, update], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [update, continueAsNew, signal], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, start: rolled, namespace: shop, steps: [signal, signal, signal], mayFail: true, optional: true}
  - {at: 7.831s, backup: a, optional: true}
  - {after: 500ms, signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 9.831s, damage: a, how: rollBack, workflow: rolled, optional: true}
  - {signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104270
