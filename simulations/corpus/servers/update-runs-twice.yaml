# An update whose answer is lost is applied once, although its workflow has continued as new.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 10/s, steps: [update, continueAsNew, signal], interval: 200ms}]
duration: 6s
steps:
  - {at: 3s, kill: a, for: 8s}
seeds: 1
