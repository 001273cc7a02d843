# A replaced cluster terminates a zombie under its old version. Its peers take those events for rewritten ones, and the copies differ for good.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 2}
  c: {processes: 1, shards: 1}
witnesses: [w]
retention: 50m
maxEvents: 40
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [activity work 726ms, continueAsNew, signal, continueAsNew, signal, continueAsNew, sleep 8.801s, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, continueAsNew, child 1.405s, continueAsNew, activity work 1.405s, continueAsNew, signal, continueAsNew], interval: 100ms}
  - {namespace: shop, rate: 0.05/s, steps: [signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew, signal, signal, signal, signal, continueAsNew], interval: 150ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 5.207s, fullDatabase: c, for: 5.005s, optional: true}
  - {at: 15.548s, breakLink: [a, c], for: 23.308s, optional: true}
  - {at: 16.469s, isolate: b, for: 5.064s, optional: true}
  - {at: 18.393s, loseDatabase: a, optional: true}
  - {at: 18.901s, flakyDatabase: b, for: 9.472s, optional: true}
  - {at: 18.916s, stop: a, for: 6.995s, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 93234
