# The target of a drill crashes, and the quorum takes the IDs back. `failback` moved them to the target again, for good.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: local, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: local, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 48s
steps:
  - {at: 2s, backup: a, as: round-1}
  - {at: 3s, restore: a, from: round-1}
  - {at: 4.511s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 12.656s, meridian: drill schedule once shop --to b --stay 4s --percent 40 --yes, via: a, mayFail: true}
  - {after: 3s, meridian: drill unschedule once, via: a, mayFail: true}
  - {at: 17.025s, kill: b, for: 11.573s}
  - {at: 29.598s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 34.74s, loseDatabase: b}
  - {at: 40.74s, meridian: evacuate b --force --yes, via: a, mayFail: true}
  - {meridian: cluster replace b --yes, via: a, mayFail: true}
  - {meridian: failback b, via: a, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 7
