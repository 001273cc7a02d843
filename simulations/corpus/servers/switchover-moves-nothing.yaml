# Each database gets a new primary that has every write. No namespace moves until the region is lost.
clusters: {a: {shards: 1}, b: {shards: 1}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 1/s}]
duration: 8s
steps:
  - {at: 1s, switchDatabase: a}
  - {at: 4s, switchDatabase: b}
expect: {failovers: 0, lost: 0}
seeds: 1
