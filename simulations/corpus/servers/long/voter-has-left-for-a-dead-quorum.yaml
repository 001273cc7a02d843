# The only voter of a rebuilt quorum is restored. A member of the old quorum waited for a witness that had joined the new one, and advised nothing.
clusters:
  a: {processes: 2, shards: 1}
  b: {processes: 1, shards: 1}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 1.487s, nexus 1.487s, signal], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, nexus 462ms, activity work 462ms, signal], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 4.33s, kill: a, for: 14s, optional: true}
  - {kill: w, for: 14s, optional: true}
  - {after: 6s, meridian: quorum rebuild, mayFail: true, via: b, optional: true}
  - {at: 6.829s, kill: a, for: 25.652s, optional: true}
  - {at: 9.612s, meridian: hold shop --for 9s, mayFail: true, via: a, optional: true}
  - {after: 500ms, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 15.572s, meridian: policy shop --mode automatic --durability remote, mayFail: true, via: a, optional: true}
  - {at: 19.782s, switchDatabase: b, optional: true}
  - {at: 20.013s, activeCluster: a, namespace: shop, mayFail: true, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107321
