# The active cluster loses its database during a pause, so it has no lease when the quorum resumes.
clusters:
  a: {shards: 2, processes: 2}
  b: {shards: 2, processes: 2}
  c: {shards: 2, processes: 2}
namespaces:
  shop: {mode: automatic, durability: local, minimumStay: 10s}
  bills: {mode: automatic, durability: local, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 48s
steps:
  - {at: 2s, fullDatabase: a, for: 27.859s}
  - {at: 3s, meridian: quorum pause, via: a, mayFail: true}
  - {at: 4.004s, kill: a, for: 9.342s}
  - {at: 30.859s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 33.496s, isolate: b, for: 10.869s}
  - {at: 34.496s, meridian: evacuate b, via: c, mayFail: true}
  - {at: 34.526s, meridian: evacuate b --abort, via: c, mayFail: true}
  - {at: 36.943s, kill: b, for: 842ms}
  - {loseDatabase: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 950093
