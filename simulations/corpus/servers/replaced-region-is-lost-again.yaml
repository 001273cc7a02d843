# A replaced database counted its task IDs from the start, and its peer took its writes for duplicates.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 17s
steps:
  - {at: 3s, loseDatabase: a}
  - {at: 9s, meridian: evacuate a --force --yes, via: b, mayFail: true}
  - {meridian: cluster replace a --yes, via: b, mayFail: true}
  - {meridian: failback a, via: b, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
