# A timer from before the time of a rewind keeps its deadline.
clusters: {a: {shards: 2}, b: {shards: 2}}
namespaces: [shop]
load: [{rate: 1/s, steps: [sleep 6s]}]
duration: 10s
steps:
  - {at: 8s, rewind: 3s}
seeds: 1
