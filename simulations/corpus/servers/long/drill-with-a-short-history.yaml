# A drill's probe takes more signals than one run may have. The drill failed when the limit ended that run.
clusters: [a, b]
witnesses: [w]
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.3/s, steps: [signal]}
duration: 25s
steps:
  - {at: 3s, meridian: drill run shop --to b --stay 8s, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
