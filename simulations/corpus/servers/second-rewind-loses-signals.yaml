# A second rewind keeps the signals between the two rewinds.
clusters: {a: {shards: 2}, b: {shards: 2}}
namespaces: [shop]
duration: 15s
steps:
  - {start: order, steps: [signal, continueAsNew, signal, signal, signal]}
  - {at: 2s, signal: order}
  - {at: 5s, signal: order}
  - {at: 6s, rewind: 2s}
  - {at: 8s, signal: order}
  - {at: 10s, rewind: 9s}
seeds: 1
