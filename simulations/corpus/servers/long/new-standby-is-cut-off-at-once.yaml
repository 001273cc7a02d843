# A new standby is cut off before it has announced its features.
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
duration: 84s
steps:
  - {at: 3s, loseDatabase: b}
  - {at: 9s, meridian: evacuate b --force --yes, via: a, mayFail: true}
  - {meridian: cluster replace b --yes, via: a, mayFail: true}
  - {meridian: failback b, via: a, mayFail: true}
  - {at: 11.2s, isolate: b, for: 27.401s}
  - {at: 39.722s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 43.377s, loseDatabase: a}
  - {at: 49.377s, meridian: evacuate a --force --yes, via: b, mayFail: true}
  - {meridian: cluster replace a --yes, via: b, mayFail: true}
  - {meridian: failback a, via: b, mayFail: true}
  - {at: 53.487s, fullDatabase: a, for: 26.888s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 950040
