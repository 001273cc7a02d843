# A backup of the active cluster ran on a spare machine. The real cluster took itself for rolled back.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 1/s}]
duration: 10s
steps:
  - {at: 3s, secondCopy: a, for: 5s}
seeds: 1
