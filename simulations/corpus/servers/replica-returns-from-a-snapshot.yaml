# The replica goes back to a snapshot of its disk, and the active region is lost. Finds RolledBackStoreStaysInSync.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 2/s}]
duration: 12s
steps:
  - {at: 1s, backup: b}
  - {at: 8s, kill: a, for: 15s}
  - {damageTable: b, table: all, how: rollBack}
expect: {inOrder: true, truthful: true}
seeds: 1
