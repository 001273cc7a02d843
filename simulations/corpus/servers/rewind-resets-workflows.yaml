# No check noticed a rewind that did nothing. Finds RewindDoesNothing.
clusters: {a: {shards: 2}, b: {shards: 2}}
namespaces: [shop]
load: [{rate: 1/s, steps: [signal, activity, signal], interval: 2s}]
duration: 10s
steps:
  - {at: 8s, rewind: 5s}
expect: {inOrder: true, truthful: true}
seeds: 1
