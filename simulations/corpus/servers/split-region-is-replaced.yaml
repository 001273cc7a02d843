# `cluster replace` removed the old cluster, and then found that no cluster can join a namespace that was once split.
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
duration: 21s
steps:
  - {at: 3s, meridian: failover shop --to b --prefix load-1-, via: b}
  - {at: 6.606s, loseDatabase: b}
  - {at: 12.606s, meridian: evacuate b --force --yes, via: a, mayFail: true}
  - {meridian: cluster replace b --yes, via: a, mayFail: true}
  - {meridian: failback b, via: a, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
