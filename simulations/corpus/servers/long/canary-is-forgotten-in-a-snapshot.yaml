# The cluster that runs a canary goes back to a snapshot. The namespace stays split, and no command is advised.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 1}
  c: {processes: 1, shards: 1}
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [child 3.048s, activity work 1.04s, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [continueAsNew, child 2.715s, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 213ms, backup: a, optional: true}
  - {at: 10.752s, freeze: a, for: 482ms, optional: true}
  - {at: 14.787s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: b, optional: true}
  - {at: 14.817s, meridian: failover shop --abort, mayFail: true, via: b, optional: true}
  - {at: 16.79s, skewClock: a, by: -70s, for: 2.416s, optional: true}
  - {at: 17.614s, kill: a, for: 100ms, optional: true}
  - {at: 18.434s, skewClock: b, by: 70s, for: 2.551s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 18.435s, failWorkers: a, for: 10.234s, optional: true}
  - {at: 19.7s, stop: b, for: 10.109s, optional: true}
  - {at: 21.597s, damageTable: a, table: all, how: rollBack, optional: true}
  - {at: 22s, cut: [b, c], for: 3.281s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 93080
