# After repairs of damaged runs, a task in quarantine kept the standby from taking over, although the policy accepts a loss.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
witnesses: [w]
rtt: 2ms
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: local}
  bills: {mode: automatic, durability: local}
load:
  - {namespace: shop, rate: 0.6/s, steps: [update, continueAsNew, nexus 1.324s, continueAsNew, activity work 1.324s, continueAsNew, continueAsNew, continueAsNew, signal, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [child 2.81s, continueAsNew, signal, continueAsNew, continueAsNew, continueAsNew], interval: 700ms}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 0s, driftClock: w, by: -1ms, for: 28.42s, optional: true}
  - {at: 5.768s, cutNameServer: a, for: 23.892s, optional: true}
  - {kill: a, for: 300ms, optional: true}
  - {at: 9.66s, backup: b, optional: true}
  - {at: 17.233s, isolate: a, for: 3.411s, optional: true}
  - {at: 17.568s, meridian: namespace soft-delete shop, mayFail: true, via: a, optional: true}
  - {after: 3s, meridian: namespace restore shop, killAfter: 2.356s, mayFail: true, via: b, optional: true}
  - {at: 21.402s, meridian: policy shop --mode automatic --durability remote-or-wait, killAfter: 29ms, mayFail: true, via: a, optional: true}
  - {at: 21.586s, loseDatabase: w, optional: true}
  - {after: 398ms, loseDatabase: w, optional: true}
  - {at: 22s, damage: b, how: changeItem, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: changeEvents, optional: true}
  - {damage: b, how: dropItem, optional: true}
finally:
  - {after: 4s, meridian: namespace restore shop, mayFail: true, via: b}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 71655
