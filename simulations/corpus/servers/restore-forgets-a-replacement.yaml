# A backup from before `cluster replace` takes the new peer for another database. The advised `cluster replace` is refused.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 71s
steps:
  - {at: 0ms, start: to-delete, steps: [activity, signal]}
  - {at: 2s, backup: b, as: round-1}
  - {at: 3s, loseDatabase: a}
  - {at: 9s, meridian: evacuate a --force --yes, via: b, mayFail: true}
  - {meridian: cluster replace a --yes, via: b, mayFail: true}
  - {meridian: failback a, via: b, killAfter: 79ms, mayFail: true}
  - {at: 14.131s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 17.34s, isolate: a, for: 1.201s}
  - {at: 18.34s, meridian: failover shop --to b --force --yes, via: b, mayFail: true}
  - {at: 18.925s, kill: c, for: 10.961s}
  - {loseDatabase: c}
  - {at: 30.886s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 40.028s, restore: b, from: round-1}
  - {at: 40.186s, fullDatabase: b, for: 26.857s}
  - {at: 46.028s, delete: to-delete, mayFail: true}
  - {at: 49.075s, restore: b, from: round-1}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 55
