# A run goes back to a backup while the clock is behind. The later events pass for the original, and the repair loses a signal.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 2}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 753ms, child 182ms, activity work 182ms], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [activity work 196ms, update], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: rolled, namespace: shop, steps: [signal, signal, signal], mayFail: true, optional: true}
  - {at: 5.915s, cut: [a, c], for: 616ms, optional: true}
  - {at: 6.397s, cut: [c, b], for: 6.926s, optional: true}
  - {at: 7.331s, backup: a, optional: true}
  - {after: 500ms, signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 8s, batch: terminate, matching: "ExecutionStatus = 'Running'", namespace: shop, mayFail: true, optional: true}
  - {after: 1s, rewind: 2s, matching: "ExecutionStatus = 'Terminated'", namespace: shop, mayFail: true, optional: true}
  - {at: 8.111s, reshard: b, shards: 2, optional: true}
  - {at: 8.286s, meridian: evacuate b --force --yes, mayFail: true, via: c, optional: true}
  - {at: 8.551s, skewClock: a, by: -4s, for: 2.666s, optional: true}
  - {kill: a, for: 100ms, optional: true}
  - {at: 9.331s, damage: a, how: rollBack, workflow: rolled, optional: true}
  - {signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 11.11s, backup: c, optional: true}
  - {at: 11.149s, skewClock: a, by: 30s, for: 2.043s, optional: true}
  - {at: 11.296s, damageTable: c, table: all, how: rollBack, optional: true}
  - {at: 13.03s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: namespace restore shop, mayFail: true, via: c, optional: true}
  - {at: 13.285s, meridian: quorum pause, mayFail: true, via: c, optional: true}
  - {after: 3s, meridian: quorum resume, mayFail: true, via: a, optional: true}
  - {at: 13.471s, cutNameServer: a, for: 1.04s, optional: true}
  - {kill: a, for: 300ms, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: c}
  - {after: 4s, meridian: quorum resume, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 93031
