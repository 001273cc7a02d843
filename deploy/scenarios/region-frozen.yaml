# The machines of a region hang, and keep their connections open. They wake up believing that they are still active.
name: A region freezes and wakes up
clusters: [a, b]
witnesses: [w]
links: {a-b: {rtt: 80ms}}
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, child]}]
duration: 40s
steps:
  - {at: 5s..8s, freeze: a, for: 30s}
  - {when: {active: b}, cut: [b, w], for: 1s}
expect: {lost: 0, rpo: 0s, rto: 20s, active: b, converged: true}
