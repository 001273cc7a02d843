# The active cluster crashes after a soft deletion, and during a rewind. The standby ends both.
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
duration: 59s
steps:
  - {at: 3s, meridian: hold shop, via: a, mayFail: true}
  - {meridian: rewind shop --to 3s --yes --rate 1, via: a, mayFail: true}
  - {after: 641ms, meridian: rewind shop --stop, via: a, mayFail: true}
  - {meridian: rewind shop --to 3s, via: a, mayFail: true}
  - {after: 3s, meridian: hold shop --release, via: b, mayFail: true}
  - {at: 10.393s, meridian: namespace soft-delete shop, via: a, mayFail: true}
  - {after: 16s, meridian: namespace restore shop, via: b, mayFail: true}
  - {at: 10.893s, kill: a, for: 26s}
  - {at: 37.893s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {at: 43.069s, meridian: hold shop, via: b, mayFail: true}
  - {meridian: rewind shop --to 3s --yes --rate 1, via: b, mayFail: true}
  - {at: 43.449s, kill: b, for: 9s}
  - {at: 44.299s, meridian: rewind shop --stop, via: b, mayFail: true}
  - {meridian: rewind shop --to 3s, via: b, mayFail: true}
  - {after: 3s, meridian: hold shop --release, via: a, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
