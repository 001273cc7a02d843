# A cluster that cannot write goes on naming itself as the synchronous replica of a namespace that it calls served.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 60s
steps:
  - {at: 3s, meridian: failover shop --to b --percent 40, via: b, mayFail: true}
  - {at: 3.977s, fullDatabase: a, for: 29.226s}
  - {at: 34.203s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 37.858s, meridian: upgrade finalize, via: b, mayFail: true}
  - {at: 38.14s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {after: 200ms..2.5s, loseDatabase: w}
  - {at: 50.964s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 54.655s, meridian: group set all shop bills, via: b, mayFail: true}
  - {at: 54.681s, fullDatabase: a, for: 1.833s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 14
