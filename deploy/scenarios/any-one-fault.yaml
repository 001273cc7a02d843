# Each seed draws another fault. `--coverage` lists them.
name: Any one fault
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, signal]}]
duration: 35s
steps:
  - {at: 3s..5s, anyFault: 1, for: 30s}
expect: {lost: 0, rpo: 0s, rto: 20s}
seeds: 50
