# The other processes take the shards over, so this is no reason to leave the region.
name: One process of three crashes
clusters:
  a: {processes: 3, shards: 8}
  b: {processes: 1, shards: 4}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, continueAsNew, signal]}]
duration: 25s
steps:
  - {at: 5s..8s, kill: a/2, for: 15s}
expect: {lost: 0, rto: 15s, failovers: 0}
