# A resync omitted the runs of a damaged workflow, and a failback then left their acknowledged writes behind.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 40ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
  bills: {mode: automatic, detection: fast, durability: remote, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [signal, continueAsNew, signal, continueAsNew, update, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, signal, continueAsNew, update, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 0s, backup: a, as: first, optional: true}
  - {at: 0s, driftClock: a, by: 10ms, for: 29.108s, optional: true}
  - {at: 0s, skewClock: b, by: -70s, for: 20.831s, optional: true}
  - {kill: b, for: 100ms, optional: true}
  - {at: 7.688s, slowLink: [a, b], by: 1.5s, for: 2.556s, optional: true}
  - {at: 15.354s, backup: b, optional: true}
  - {at: 19.322s, backup: a, optional: true}
  - {at: 21.49s, restore: a, optional: true}
  - {after: 12s, restore: a, from: first, optional: true}
  - {at: 21.989s, cut: [b, a], for: 1.189s, optional: true}
  - {at: 22s, meridian: failover shop --to a --prefix load-1-, mayFail: true, via: a, optional: true}
  - {after: 500ms, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {at: 22s, damage: b, how: dropTask, optional: true}
  - {damage: b, how: dropItem, optional: true}
  - {damage: b, how: changeRecord, optional: true}
  - {damage: b, how: dropTask, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 104349
