# `cluster replace` is cut off after it has taken the old cluster out of one namespace. The second attempt did not give that
# namespace to the new cluster.
clusters:
  a: {shards: 2}
  b: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 49s
steps:
  - {at: 3s, meridian: quorum remove w, via: a, mayFail: true}
  - {at: 4.84s, isolate: b, for: 2.58s}
  - {at: 8.42s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 12.047s, loseDatabase: a}
  - {at: 18.047s, meridian: evacuate a --force --yes, via: b, mayFail: true}
  - {meridian: cluster replace a --yes, via: b, mayFail: true}
  - {at: 18.327s, isolate: b, for: 27.174s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 6200165
