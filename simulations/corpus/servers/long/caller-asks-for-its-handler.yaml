# The active cluster loses its database while its peer recovers. After the forced failback, a caller gets the outcome of its Nexus handler again.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: manual}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s, nexus 722ms, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [activity work 755ms, nexus 3.226s], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, skewClock: b, by: 300ms, for: 21.348s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 3.277s, reshard: a, shards: 8, optional: true}
  - {at: 3.922s, skewClock: a, by: -70s, for: 1.749s, optional: true}
  - {kill: a, for: 100ms, optional: true}
  - {at: 5.277s, meridian: evacuate a, mayFail: true, via: b, optional: true}
  - {at: 7.021s, switchDatabase: a, optional: true}
  - {at: 7.06s, flakyDatabase: a, for: 6.748s, optional: true}
  - {at: 12.992s, meridian: group set all shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: group delete all, mayFail: true, via: a, optional: true}
  - {at: 14.328s, loseDatabase: b, optional: true}
  - {at: 16.387s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 70362
