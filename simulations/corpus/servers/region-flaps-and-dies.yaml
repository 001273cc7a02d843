# The active cluster blames its replica for a time in which it heard nobody. When it is lost, no replica may take over.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 2/s}]
duration: 12s
steps:
  - {at: 3s, isolate: a, for: 2.6s}
  - {after: 3s, kill: a}
expect: {active: b}
seeds: 1
