# The operator's process dies after a pause has taken effect. `status` must advise to resume before the deployment counts as in
# order.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 28s
steps:
  - {at: 0ms, start: to-delete, steps: [activity, signal]}
  - {at: 2s, freeze: w, for: 11.054s}
  - {at: 2s, backup: b, as: round-1}
  - {at: 3s, restore: b, from: round-1}
  - {at: 3.166s, kill: a, for: 13.642s}
  - {at: 9s, delete: to-delete, mayFail: true}
  - {at: 17.808s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 24.502s, meridian: quorum pause, via: a, killAfter: 54ms, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 6200421
