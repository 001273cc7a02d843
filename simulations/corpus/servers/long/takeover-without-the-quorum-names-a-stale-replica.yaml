# A cluster that serves without the quorum names a synchronous replica that gets none of its writes.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s}
  bills: {mode: automatic, durability: remote, minimumStay: 10s}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 67s
steps:
  - {at: 3s, meridian: quorum pause, via: a, mayFail: true}
  - {after: 3s, meridian: quorum resume, via: a, mayFail: true}
  - {at: 7.55s, missingVolume: a, for: 2.052s}
  - {at: 10.602s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 14.254s, meridian: failover shop --to b --percent 40, via: b, mayFail: true}
  - {at: 14.892s, isolate: a, for: 1.775s}
  - {at: 17.667s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 19.843s, kill: a, for: 43.331s}
  - {kill: c, for: 43.331s}
  - {kill: w, for: 43.331s}
  - {at: 25.843s, meridian: failover shop --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {meridian: failover bills --to b --force --without-quorum --yes, via: b, mayFail: true}
  - {at: 35.972s, kill: a, for: 27.202s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 36
