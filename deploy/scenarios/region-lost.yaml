name: A region is lost
clusters: [a, b]
witnesses: [w]
rtt: 80ms
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 5/s, steps: [activity, signal]}]
steps:
  - {at: 10s..20s, kill: a}
expect: {lost: 0, rto: 15s, active: b}
