# A run goes back in time while its only peer has lost its database. It waited for good for results that it had been told before.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [slowTasks 1.5s, nexus 515ms, child 515ms, signal, continueAsNew, signal], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [child 1.431s, continueAsNew, signal, nexus 1.431s], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 3s, meridian: evacuate a --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 14.488s, stop: a, for: 6.216s, optional: true}
  - {at: 17.228s, backup: b, optional: true}
  - {at: 18.676s, meridian: failover shop --to a --prefix load-1-, killAfter: 66ms, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: failover shop --to b, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: placement shop --coalesce, killAfter: 14ms, mayFail: true, via: b, optional: true}
  - {at: 20.163s, after: 0s, isolate: a, for: 1.735s, optional: true}
  - {after: 3.251s, isolate: a, for: 2.372s, optional: true}
  - {at: 21.136s, meridian: quorum remove w, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: quorum add --witness @w, killAfter: 79ms, mayFail: true, via: a, optional: true}
  - {at: 21.228s, slowDatabase: a, by: 200ms, for: 10.351s, optional: true}
  - {at: 21.232s, cutNameServer: b, for: 7.891s, optional: true}
  - {kill: b, for: 300ms, optional: true}
  - {at: 21.477s, loseDatabase: a, optional: true}
  - {at: 21.635s, slowLink: [w, b], by: 1.5s, for: 23.745s, optional: true}
  - {at: 22s, failWorkers: a, for: 11.267s, optional: true}
  - {at: 22s, damage: b, how: dropItem, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {damage: b, how: changeItem, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: rollBack, optional: true}
finally:
  - {followAdvice: a, mayFail: true}
  - {after: 4s, meridian: quorum add --witness @w, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 100281
