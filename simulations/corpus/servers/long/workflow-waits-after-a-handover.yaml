# A poll that had begun in the active cluster got a task from the new one, and dropped that task for lack of a lease.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 1.001s, update], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [update, signal, activity work 1.265s], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 3s, meridian: failover shop --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 14.099s, missingVolume: b, for: 9.168s, optional: true}
  - {at: 14.748s, slowDatabase: a, by: 30ms, for: 12.709s, optional: true}
  - {at: 15.217s, after: 0s, isolate: b, for: 3.194s, optional: true}
  - {after: 6.397s, isolate: b, for: 3.486s, optional: true}
  - {at: 15.883s, meridian: hold shop, killAfter: 2.964s, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 16.56s, flakyDatabase: a, for: 24.502s, optional: true}
  - {at: 17.243s, secondCopy: a, for: 8.815s, optional: true}
  - {at: 17.717s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 20.558s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", killAfter: 98ms, mayFail: true, via: a, optional: true}
  - {at: 20.588s, meridian: failover shop --abort, mayFail: true, via: a, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104126
