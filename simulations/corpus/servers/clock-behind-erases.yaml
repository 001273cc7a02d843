# A clock that was behind has stamped the closes. Once it is corrected, their retention has passed.
clusters: {a: {shards: 2}, b: {shards: 2}}
namespaces: [shop]
retention: 50m
load: [{rate: 1/s}]
duration: 20s
steps:
  - {at: 0s, skewClock: a, by: -1h, for: 8s}
  - {kill: a, for: 100ms}
seeds: 1
