# This fails: with `durability: local`, the writes that were on their way are lost with the region. Shrinking shows that the
# other troubles have nothing to do with it. With `durability: remote` it passes.
name: A bad afternoon without a synchronous replica
clusters: [a, b]
witnesses: [w]
rtt: 120ms
namespaces:
  shop: {mode: automatic, durability: local, detection: fast}
load: [{rate: 10/s, steps: []}]
duration: 16s
steps:
  - {at: 1s, freeze: w, for: 1s}
  - {at: 2s, slowLink: [a, b], by: 100ms, for: 2s}
  - {at: 3s, skewClock: b, by: 2s, for: 2s}
  - {at: 4s, slowDatabase: a, by: 50ms, for: 2s}
  - {at: 7s..9s, kill: a}
expect: {lost: 0}
