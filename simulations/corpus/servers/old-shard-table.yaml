# The shards use task IDs again, and the replica confirms those tasks as duplicates.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 2/s}]
duration: 15s
steps:
  - {at: 1s, backup: a}
  - {at: 2s, kill: a, for: 100ms}
  - {at: 4s, kill: a, for: 100ms}
  - {at: 8s, damageTable: a, table: shards, how: rollBack}
seeds: 1
