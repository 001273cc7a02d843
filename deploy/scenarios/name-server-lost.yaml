# The name server is lost with a region. The others still know each other's addresses.
name: A region and the name server are lost
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s, steps: [activity, signal]}]
duration: 25s
steps:
  - {at: 3s, cutNameServer: b}
  - {cutNameServer: w}
  - {after: 1s, kill: a}
expect: {lost: 0, rto: 20s, active: b}
