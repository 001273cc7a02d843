# Under `remote`, the active cluster is cut off for 2.3 s. Every report then calls the namespace protected, and the region is lost
# 0.1 s later. The removal of the replica that the first fault has caused is committed all the same, so the failover needs force.
# The replica is not promoted, and `status` says why.
clusters:
  a: {shards: 2}
  b: {shards: 2}
  c: {shards: 2}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
  bills: {mode: automatic, durability: remote, minimumStay: 10s, returns: true}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 16s
steps:
  - {at: 3s, meridian: namespace soft-delete shop, via: a, mayFail: true}
  - {after: 3s, meridian: namespace restore shop, via: b, mayFail: true}
  - {at: 3.257s, kill: a, for: 1.79s}
  - {at: 7.233s, followAdvice: a, mayFail: true}
  - {followAdvice: b, mayFail: true, optional: true}
  - {followAdvice: c, mayFail: true, optional: true}
  - {at: 9.508s, meridian: policy shop --mode automatic --durability remote --no-returns --minimum-stay 10s, via: a, mayFail: true}
  - {meridian: policy bills --mode automatic --durability remote --no-returns --minimum-stay 10s, via: a, mayFail: true}
  - {at: 9.765s, isolate: a, for: 2.337s}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 254
