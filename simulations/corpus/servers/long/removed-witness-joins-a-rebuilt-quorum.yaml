# A witness that was removed from the old quorum is added to the rebuilt one.
clusters:
  a: {shards: 2, processes: 2}
  b: {shards: 2, processes: 2}
witnesses: [w]
namespaces:
  shop: {mode: manual}
  bills: {mode: manual}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 116s
steps:
  - {at: 3s, kill: a, for: 12.138s}
  - {kill: w, for: 12.138s}
  - {at: 9s, meridian: quorum rebuild, via: b, mayFail: true}
  - {at: 16.138s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 19.757s, meridian: quorum remove w, via: a, mayFail: true}
  - {after: 3s, meridian: "quorum add --witness @w", via: a, mayFail: true}
  - {at: 21.692s, kill: b, for: 1.314s}
  - {loseDatabase: b}
  - {at: 112.008s, meridian: "quorum add --witness @w", via: a, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 950095
