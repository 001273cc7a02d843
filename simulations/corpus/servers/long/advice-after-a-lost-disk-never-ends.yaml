# After a lost disk, `status` gave the same advice again and again, and following it changed nothing.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
namespaces:
  shop: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
  bills: {mode: automatic, durability: remote-or-wait, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 78s
steps:
  - {at: 3s, meridian: evacuate a, via: b, mayFail: true}
  - {at: 3.03s, meridian: evacuate a --abort, via: b, mayFail: true}
  - {at: 4.517s, kill: c, for: 9.203s}
  - {loseDatabase: c}
  - {at: 14.72s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 24.125s, meridian: upgrade finalize, via: a, mayFail: true}
  - {at: 24.399s, kill: c, for: 26.476s}
  - {at: 51.875s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 55.512s, meridian: quorum pause, via: a, mayFail: true}
  - {after: 16s, meridian: quorum resume, via: a, mayFail: true}
  - {at: 73.374s, freeze: a, for: 1.025s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 6200274
