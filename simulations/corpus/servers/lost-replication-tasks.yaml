# Replication tasks are lost while the replica is away. It enters the in-sync set without their writes.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 2/s}]
duration: 20s
steps:
  - {at: 2s, cut: [a, b], for: 8s}
  - {at: 9s, damageTable: a, table: replicationTasks, how: dropRows}
seeds: 1
