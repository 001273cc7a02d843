# A cancelled workflow stays cancelled after a rewind.
clusters: {a: {shards: 2}, b: {shards: 2}}
namespaces: [shop]
load: [{rate: 1/s, steps: [activity, cancel], interval: 3s}]
duration: 10s
steps:
  - {at: 8s, rewind: 5s}
seeds: 1
