# After a failover without the quorum, `cluster replace` waits for a replica that is lost.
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
duration: 46s
steps:
  - {at: 3s, kill: a, for: 13.724s}
  - {kill: w, for: 13.724s}
  - {loseDatabase: a}
  - {loseDatabase: w}
  - {at: 9s, meridian: failover shop --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {meridian: failover bills --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {at: 15.379s, kill: w, for: 1.345s}
  - {at: 17.724s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 42.738s, meridian: upgrade finalize, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 69
