# The quorum promoted a replica that had left the namespace, and so had none of its later writes.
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
duration: 37s
steps:
  - {at: 3s, replicateTo: [a], mayFail: true}
  - {at: 7s, kill: a, for: 26s}
finally:
  - {after: 6s, replicateTo: [a, b]}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
