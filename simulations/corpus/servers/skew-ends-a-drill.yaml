# One wall clock sets the deadline of a temporary move, and another judges it.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 1/s}]
duration: 20s
steps:
  - {skewClock: b, by: 70s, for: 20s}
  - {at: 3s, meridian: drill run shop --to b --stay 3s, via: a}
seeds: 1
