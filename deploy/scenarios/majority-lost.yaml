# The witness was in the same building as a. No quorum is left to decide, so an operator does.
name: A region and the witness are lost together
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s}]
duration: 40s
steps:
  - {at: 5s..8s, kill: a}
  - {kill: w}
  - {after: 10s, failover: b, force: true, withoutQuorum: true}
expect: {lost: 0, active: b}
