# A firewall rule drops what a sends to b. Both still reach the witness, so a goes on without its replica.
name: A link fails in one direction
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [signal, activity]}]
duration: 30s
steps:
  - {at: 5s..8s, cut: [a, b], oneWay: true, for: 15s}
expect: {lost: 0, rto: 10s, failovers: 0, conflicts: 0}
