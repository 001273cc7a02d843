# The standby's clock jumps back by five minutes, and then it has to take over. Leases do not depend on wall clocks.
name: A failover to a region with a wrong clock
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, detection: fast}
load: [{rate: 2/s, steps: [signal]}]
duration: 25s
steps:
  - {at: 2s, skewClock: b, by: -5m}
  - {at: 5s..8s, isolate: a, for: 15s}
expect: {lost: 0, rto: 10s, active: b}
