# A run goes back to before a failover, and goes on. Two branches had one version, and the copies differed for good.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 1.296s, signal, signal, sleep 2.279s, activity work 1.296s, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, nexus 267ms, update, sleep 4.068s, activity work 267ms], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 2.427s, backup: b, optional: true}
  - {at: 4.12s, meridian: failover shop --to b --force --yes, mayFail: true, via: b, optional: true}
  - {at: 5.595s, missingVolume: a, for: 490ms, optional: true}
  - {at: 6.993s, flakyDatabase: b, for: 10.708s, optional: true}
  - {at: 7.164s, slowLink: [b, a], by: 3s, for: 599ms, optional: true}
  - {at: 7.333s, damage: b, how: dropTask, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {at: 9.89s, upgrade: b/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: b, optional: true}
  - {at: 10.256s, driftClock: b, by: -1ms, for: 23.887s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 16.654s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100569
