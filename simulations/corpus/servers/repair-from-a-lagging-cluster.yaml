# The replica repairs a run from a third cluster that lags, and stays in the in-sync set.
clusters: {a: {shards: 2}, b: {shards: 2}, c: {shards: 2}}
witnesses: [v, w]
namespaces:
  shop: {mode: automatic}
duration: 20s
steps:
  - {at: 1s, start: order, steps: [signal, signal, signal]}
  - {at: 3s, cut: [a, c]}
  - {at: 4s, signal: order}
  - {at: 6s, cut: [a, b]}
  - {at: 7s, damage: b, how: changeRecord}
seeds: 1
