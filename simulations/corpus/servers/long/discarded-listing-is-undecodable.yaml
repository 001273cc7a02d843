# An old row of visibility lists an erased run. The transaction of its repair leaves no state that the checker can decode.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 1}
retention: 11s
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 6.545s, update, sleep 6.545s, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 7s, nexus 646ms], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 0s, skewClock: a, by: -300ms, for: 27.665s, optional: true}
  - {at: 3s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 6.636s, backup: c, optional: true}
  - {at: 14.322s, cut: [c, a], for: 1.931s, optional: true}
  - {at: 14.418s, damageTable: c, table: visibility, how: rollBack, optional: true}
  - {at: 14.582s, stop: b, for: 3.114s, optional: true}
  - {at: 16.832s, freeze: a, for: 1.709s, optional: true}
  - {at: 18.859s, cut: [a, c], for: 10.981s, optional: true}
  - {at: 22s, after: 0s, cut: [b, c], for: 3.42s, optional: true}
  - {after: 3.684s, cut: [b, c], for: 1.207s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 93198
