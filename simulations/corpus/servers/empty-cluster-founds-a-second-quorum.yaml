# The majority loses its databases. `quorum add`, sent to one of the empty clusters, founded a second quorum. `status` then advised a
# rebuild again and again, which that quorum prevented.
clusters: {a: {shards: 2}, b: {shards: 2}, c: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: local}
load: [{rate: 1/s}]
duration: 20s
steps:
  - {at: 3s, loseDatabase: a}
  - {loseDatabase: b}
  - {loseDatabase: w}
  - {after: 6s, failover: c, force: true, withoutQuorum: true}
  - {after: 4s, meridian: "quorum add --witness @w", via: a, error: another database}
expect: {inOrder: true, truthful: true}
seeds: 1
