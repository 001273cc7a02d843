# A cluster acknowledges a signal alone on a run that has gone back in time, and becomes a standby. `repair --accept` then gives the signal up, and no report names it.
clusters: [a, b]
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: rolled, namespace: shop, steps: [signal, signal, signal], mayFail: true, optional: true}
  - {at: 5.643s, backup: a, optional: true}
  - {after: 500ms, signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 5.786s, slowLink: [b, a], by: 1.5s, for: 3.018s, optional: true}
  - {at: 7.643s, damage: a, how: rollBack, workflow: rolled, optional: true}
  - {signal: rolled, namespace: shop, mayFail: true, via: a, optional: true}
  - {at: 8.7s, upgrade: a/1, optional: true}
  - {after: 700ms, meridian: upgrade finalize, mayFail: true, via: a, optional: true}
  - {at: 12.517s, meridian: hold shop --for 9s, mayFail: true, via: a, optional: true}
  - {after: 12s, meridian: hold shop --release, mayFail: true, via: b, optional: true}
  - {at: 16.288s, meridian: failover shop --to b --force --yes, mayFail: true, via: b, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107254
