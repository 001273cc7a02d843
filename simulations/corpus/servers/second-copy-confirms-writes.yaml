# A backup of the replica ran on a spare machine, and confirmed writes in the name of the replica.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 5/s}]
duration: 10s
steps:
  - {at: 3s, secondCopy: b, for: 5s}
seeds: 1
