# A standby called a namespace served during a handover of ten seconds, and during the cut that followed.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 4}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 3s], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [slowTasks 3s, nexus 4.869s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 976ms, backup: a, optional: true}
  - {at: 3.983s, meridian: failover shop --to b --force --yes, mayFail: true, via: b, optional: true}
  - {at: 4.013s, reshard: b, shards: 8, optional: true}
  - {at: 4.072s, damageTable: a, table: currentRuns, how: rollBack, optional: true}
  - {at: 4.285s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 4.854s, meridian: evacuate a, mayFail: true, via: b, optional: true}
  - {at: 10.171s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", mayFail: true, via: b, optional: true}
  - {at: 15.762s, breakLink: [a, b], for: 9.329s, optional: true}
  - {at: 15.985s, cut: [b, a], for: 7.613s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 71461
