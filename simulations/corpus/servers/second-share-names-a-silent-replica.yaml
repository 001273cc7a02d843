# `policy` described only the share that was worst off, and named the silent replica of the other share without a caveat.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 36s
steps:
  - {at: 3s, meridian: failover shop --to b --percent 40 --force --yes, via: b, mayFail: true}
  - {at: 3.378s, missingVolume: b, for: 28.975s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 125
