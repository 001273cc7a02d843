# A run that its peer has erased goes back to an open state, and the operator accepts it. The peer never gets it again.
clusters: [a, b]
witnesses: [w]
rtt: 80ms
retention: 13s
namespaces:
  shop: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, update], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, update], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, skewClock: a, by: -70s, for: 29.384s, optional: true}
  - {at: 3s, meridian: failover shop --to b, via: b, optional: true}
  - {start: moved, namespace: shop, steps: [], optional: true}
  - {await: moved, namespace: shop, optional: true}
  - {describe: moved, namespace: shop, via: b, result: Completed, optional: true}
  - {at: 4.431s, backup: b, optional: true}
  - {at: 14.269s, breakLink: [a, b], for: 24.718s, optional: true}
  - {at: 16.527s, isolate: b, for: 899ms, optional: true}
  - {at: 17.457s, meridian: evacuate a, mayFail: true, via: b, optional: true}
  - {at: 17.708s, after: 0s, isolate: b, for: 3.23s, optional: true}
  - {after: 3.497s, isolate: b, for: 1.937s, optional: true}
  - {after: 4.579s, isolate: b, for: 3.497s, optional: true}
  - {at: 17.749s, cut: [b, a], for: 4.839s, optional: true}
  - {at: 17.763s, cutNameServer: a, for: 9.686s, optional: true}
  - {kill: a, for: 300ms, optional: true}
  - {at: 17.9s, damage: b, how: changeEvents, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {damage: b, how: rollBack, optional: true}
  - {damage: b, how: dropTask, optional: true}
  - {at: 19.295s, missingVolume: a, for: 11.208s, optional: true}
  - {at: 20.298s, failWorkers: b, for: 13.231s, optional: true}
  - {at: 25.457s, meridian: failback a, mayFail: true, via: b, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 93086
