# The active cluster is lost during a pause, and the operator forces and resumes as the manual says. The lost cluster returns while
# it is cut off. Its stored pause let it serve beside the new active cluster.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 1/s}]
duration: 30s
steps:
  - {at: 2s, meridian: quorum pause, via: a}
  - {after: 1s, kill: a, for: 12s}
  - {isolate: a, for: 20s}
  - {after: 6s, failover: b, force: true}
  - {meridian: quorum resume, via: b}
  - {at: 19s, start: second-writer, via: a, error: Unavailable}
expect: {inOrder: true, truthful: true}
seeds: 1
