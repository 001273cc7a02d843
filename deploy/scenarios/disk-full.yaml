# The database gets slow, and then runs out of space. Its servers still answer.
name: The active region's disk fills up
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, update]}]
duration: 35s
steps:
  - {at: 2s, slowDatabase: a, by: 100ms, for: 5s}
  - {after: 3s..6s, fullDatabase: a, for: 25s}
expect: {lost: 0, rto: 20s, active: b}
