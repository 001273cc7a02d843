# Two faults may cost the majority, or the only current copy. The namespace then waits, and loses nothing.
name: Any two faults
clusters: [a, b, c]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, signal]}]
duration: 35s
steps:
  - {at: 3s..5s, anyFault: 2, for: 20s}
expect: {lost: 0, doubled: 0, rpo: 0s}
seeds: 50
