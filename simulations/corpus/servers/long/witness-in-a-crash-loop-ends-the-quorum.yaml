# A witness with a new store votes before its old identity has left. If it loses its store again then, the majority is gone for
# good.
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
duration: 104s
steps:
  - {at: 2s, backup: a, as: round-1}
  - {at: 3s, restore: a, from: round-1}
  - {at: 3.138s, kill: w, for: 13.649s}
  - {at: 17.787s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 25.995s, meridian: failover shop --to a --prefix load-1-, via: a, mayFail: true}
  - {at: 30.297s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {at: 61.505s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 65.209s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", via: a, mayFail: true}
  - {at: 70.681s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 34
