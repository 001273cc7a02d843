# The job of a rewind runs at home, and has the other share's cluster reset that share's workflows.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 1/s, steps: [signal, child 500ms, continueAsNew, signal], interval: 1s}
duration: 12s
steps:
  - {at: 1s, meridian: failover shop --to b --percent 50, via: a}
  - {at: 6s, rewind: 3s, namespace: shop}
  - {at: 9s, kill: b}
seeds: 1
