# A cluster leaves the namespace and joins it again. The clusters then disagree on the current run of a workflow that has continued as new.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 40ms
retention: 50m
namespaces:
  shop: {mode: manual}
  bills: {mode: manual}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 911ms, signal, update, activity work 911ms], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [activity work 1.286s, nexus 3.753s, signal, child 3.753s, sleep 3.753s, update, continueAsNew, signal], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 5.627s, slowDatabase: a, by: 900ms, for: 2.746s, optional: true}
  - {at: 7.218s, changeSettings: Scratch, namespace: shop, mayFail: true, optional: true}
  - {at: 7.556s, cutNameServer: w, for: 26.407s, optional: true}
  - {kill: w, for: 300ms, optional: true}
  - {at: 7.755s, skewClock: a, by: 300ms, for: 616ms, optional: true}
  - {at: 9.159s, kill: w, for: 10.686s, optional: true}
  - {at: 9.943s, skewClock: w, by: -4s, for: 25.428s, optional: true}
  - {at: 17.162s, replicateTo: [a], namespace: shop, mayFail: true, optional: true}
  - {after: 12s, replicateTo: [a, b], namespace: shop, mayFail: true, optional: true}
  - {at: 17.54s, slowLink: [b, a], by: 1.5s, for: 2.991s, optional: true}
finally:
  - {after: 4s, replicateTo: [a, b], namespace: shop, mayFail: true}
  - {after: 4s, meridian: failover shop --to a, mayFail: true, via: a}
  - {after: 4s, meridian: placement shop --coalesce, mayFail: true, via: a}
  - {replicateTo: [a, b], namespace: shop, mayFail: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 193
