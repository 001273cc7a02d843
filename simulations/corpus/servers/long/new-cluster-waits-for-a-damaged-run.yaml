# A run that is damaged everywhere holds `cluster add` up, until the operator has followed the advice.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 2}
  d: {processes: 1, shards: 2, spare: true}
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote-or-wait}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s, continueAsNew, child 8.615s, nexus 1.448s, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, nexus 8.758s, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, driftClock: b, by: -10ms, for: 15.286s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 0s, start: damaged, namespace: shop, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal], mayFail: true, optional: true}
  - {at: 4.96s, damage: a, how: changeEvents, workflow: damaged, optional: true}
  - {damage: b, how: changeEvents, workflow: damaged, optional: true}
  - {damage: c, how: changeEvents, workflow: damaged, optional: true}
  - {at: 11.743s, meridian: cluster add @d, mayFail: true, via: b, optional: true}
  - {at: 11.975s, slowDatabase: b, by: 200ms, for: 7.317s, optional: true}
  - {at: 18.918s, slowLink: [a, b], by: 400ms, for: 8.657s, optional: true}
  - {at: 20.719s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: a, optional: true}
  - {at: 21.889s, meridian: evacuate b, mayFail: true, via: c, optional: true}
  - {at: 22s, switchDatabase: b, optional: true}
finally:
  - {followAdvice: b, mayFail: true}
  - {after: 4s, meridian: failover shop --to b, mayFail: true, via: b}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: b}
  - {after: 4s, meridian: cluster add @d, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50274
