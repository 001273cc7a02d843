# Calls between the processes of a cluster carry the procedures.
clusters:
  a: {shards: 2, processes: 2}
  b: {shards: 2, processes: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 42s
steps:
  - {at: 0ms, start: to-delete, steps: [activity, signal]}
  - {start: to-reset, steps: [activity, signal]}
  - {start: to-terminate, steps: [activity, signal]}
  - {at: 3s, meridian: cluster drain a-1, via: a}
  - {meridian: cluster resume a-1, via: a}
  - {meridian: upgrade finalize, via: a}
  - {at: 6.162s, delete: to-delete}
  - {reset: to-reset}
  - {batch: cancel, matching: "WorkflowId = 'to-reset'"}
  - {terminate: to-terminate}
  - {at: 9.602s, changeSettings: Scratch}
  - {at: 16.014s, meridian: quorum pause, via: a, mayFail: true}
  - {after: 3s, meridian: quorum resume, via: a, mayFail: true}
  - {at: 16.214s, kill: w, for: 3s}
  - {at: 20.214s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 24.475s, backup: a, as: round-5}
  - {at: 25.475s, restore: a, from: round-5}
  - {at: 26.475s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 37.936s, meridian: failover shop --to a, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
