# A cluster loses its table of shards, and is copied to another number of shards before it has started. The copy must be refused.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 1}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote-or-wait}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 300ms, signal, child 8.754s, signal, continueAsNew, update], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 1.5s, sleep 2.161s, child 2.161s, continueAsNew, signal, signal, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, skewClock: a, by: -300ms, for: 31.335s, optional: true}
  - {kill: a, for: 100ms, optional: true}
  - {at: 2.33s, backup: a, optional: true}
  - {at: 2.859s, cut: [b, a], for: 2.444s, optional: true}
  - {at: 3.009s, damage: a, how: changeEvents, optional: true}
  - {damage: a, how: dropTask, optional: true}
  - {at: 5.467s, stop: w, for: 9.266s, optional: true}
  - {at: 6.916s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: terminate, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 7.641s, switchDatabase: b, optional: true}
  - {at: 12.653s, backup: a, optional: true}
  - {at: 13.587s, kill: a, for: 100ms, optional: true}
  - {at: 13.982s, cut: [b, a], for: 5.698s, optional: true}
  - {at: 15.344s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: namespace restore shop, mayFail: true, via: b, optional: true}
  - {at: 16.752s, damageTable: a, table: shards, how: dropRows, optional: true}
  - {at: 17.659s, reshard: a, shards: 2, optional: true}
  - {at: 17.668s, meridian: "failover shop --to a --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: a, optional: true}
  - {at: 19.129s, meridian: hold shop --for 9s, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 20.054s, kill: a, for: 9.198s, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 90102
