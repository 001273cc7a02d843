# `quorum add` failed with a transport error although the witness ran, probably on a connection to its earlier process.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 1}
witnesses: [w]
rtt: 40ms
retention: 13s
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b, c]
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 1.35s, continueAsNew, signal, child 7.551s, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [activity work 1.132s, signal, child 2.486s, continueAsNew, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: c}
duration: 32s
steps:
  - {at: 4.074s, freeze: a, for: 1.241s, optional: true}
  - {at: 4.73s, driftClock: w, by: -10ms, for: 12.188s, optional: true}
  - {kill: w, for: 100ms, optional: true}
  - {at: 5.086s, meridian: hold shop, killAfter: 29ms, mayFail: true, via: c, optional: true}
  - {after: 3s, meridian: hold shop --release, mayFail: true, via: a, optional: true}
  - {at: 5.633s, cut: [c, b], for: 2.597s, optional: true}
  - {at: 5.714s, backup: b, optional: true}
  - {at: 5.737s, kill: b, for: 100ms, optional: true}
  - {at: 5.744s, damageTable: b, table: currentRuns, how: dropRows, optional: true}
  - {at: 8.943s, switchDatabase: c, optional: true}
  - {at: 9.667s, failWorkers: b, for: 2.706s, optional: true}
  - {at: 10.34s, meridian: quorum remove w, killAfter: 1.757s, mayFail: true, via: c, optional: true}
  - {after: 500ms, meridian: quorum add --witness @w, killAfter: 17ms, mayFail: true, via: c, optional: true}
  - {at: 10.924s, reshard: a, shards: 4, optional: true}
  - {at: 12.2s, meridian: namespace soft-delete shop, killAfter: 200ms, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: namespace restore shop, mayFail: true, via: c, optional: true}
  - {at: 14.345s, stop: a, for: 7.495s, optional: true}
  - {at: 18.687s, meridian: evacuate b, mayFail: true, via: c, optional: true}
  - {at: 18.744s, breakLink: [b, c], for: 5.208s, optional: true}
  - {at: 26.687s, meridian: failback b, mayFail: true, via: c, optional: true}
finally:
  - {followAdvice: c, mayFail: true}
  - {after: 4s, meridian: quorum add --witness @w, mayFail: true, via: c}
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: c}
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104566
