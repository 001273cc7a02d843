# The command of a drill is killed. The moved IDs stay where they are, and `status` has no finding.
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
duration: 9s
steps:
  - {at: 3s, meridian: drill run shop --to b --stay 4s --percent 40, via: a, killAfter: 2.5s, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
