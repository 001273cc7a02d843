# Two requests repair one run. The slower one reported the damage again, and the advice about it could not be followed.
clusters:
  a: {processes: 3, shards: 2}
  b: {processes: 2, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 300ms, update, activity work 393ms, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 3s, activity work 781ms, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 751ms, cut: [b, a], for: 10.777s, optional: true}
  - {at: 2.552s, backup: b, optional: true}
  - {at: 3.216s, backup: b, optional: true}
  - {at: 6.526s, kill: b, for: 100ms, optional: true}
  - {at: 7.393s, meridian: failover shop --to b --force --yes, killAfter: 38ms, mayFail: true, via: b, optional: true}
  - {at: 7.96s, damageTable: b, table: all, how: rollBack, optional: true}
  - {at: 8.86s, slowLink: [a, b], by: 3s, for: 24.242s, optional: true}
  - {at: 9.19s, damage: b, how: changeRecord, optional: true}
  - {damage: b, how: dropTask, optional: true}
  - {damage: b, how: changeItem, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: dropTask, optional: true}
  - {at: 15.386s, meridian: failover shop --to b, killAfter: 600ms, mayFail: true, via: b, optional: true}
  - {at: 15.59s, failWorkers: a, for: 6.434s, optional: true}
  - {at: 18.753s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: a, optional: true}
  - {at: 18.835s, breakLink: [b, a], for: 24.201s, optional: true}
  - {at: 19.753s, meridian: failover shop --abort, mayFail: true, via: a, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 102339
