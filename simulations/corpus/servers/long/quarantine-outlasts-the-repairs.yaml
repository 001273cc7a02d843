# The active cluster loses its histories. The deletion of a run whose last events were given up stayed in quarantine, and kept the replica out of sync.
clusters:
  a: {processes: 1, shards: 1}
  b: {processes: 1, shards: 1}
  c: {processes: 1, shards: 2}
retention: 50m
namespaces:
  shop: {mode: automatic, durability: remote}
  bills: {mode: automatic, durability: remote}
load:
  - {namespace: shop, rate: 0.6/s, steps: [sleep 2.126s, signal, signal, nexus 2.126s, child 339ms, continueAsNew, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [continueAsNew, child 5.459s, nexus 1.294s, signal, signal, cancel], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
  - {namespace: bills, rate: 0.3/s, steps: [activity]}
duration: 32s
steps:
  - {at: 0s, start: to-delete, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-reset, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: to-terminate, namespace: shop, steps: [activity, signal], mayFail: true, optional: true}
  - {at: 0s, start: damaged, namespace: shop, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal], mayFail: true, optional: true}
  - {at: 3.369s, backup: a, optional: true}
  - {at: 12.004s, slowDatabase: a, by: 900ms, for: 26.851s, optional: true}
  - {at: 13.131s, cut: [b, a], for: 5.289s, optional: true}
  - {at: 13.959s, meridian: hold shop --for 9s, mayFail: true, via: b, optional: true}
  - {after: 500ms, meridian: hold shop --release, mayFail: true, via: c, optional: true}
  - {at: 14.168s, meridian: failover shop --to c --force --yes, mayFail: true, via: c, optional: true}
  - {at: 14.416s, delete: to-delete, namespace: shop, mayFail: true, optional: true}
  - {reset: to-reset, namespace: shop, mayFail: true, optional: true}
  - {terminate: to-terminate, namespace: shop, mayFail: true, optional: true}
  - {batch: terminate, matching: "WorkflowId STARTS_WITH 'load-2-'", namespace: shop, mayFail: true, optional: true}
  - {at: 15.825s, skewClock: c, by: -4s, for: 2.661s, optional: true}
  - {kill: c, for: 100ms, optional: true}
  - {at: 18.05s, cut: [c, a], for: 5.338s, optional: true}
  - {at: 18.242s, flakyDatabase: b, for: 2.712s, optional: true}
  - {at: 18.799s, damage: a, how: changeEvents, workflow: damaged, optional: true}
  - {damage: b, how: changeEvents, workflow: damaged, optional: true}
  - {damage: c, how: changeEvents, workflow: damaged, optional: true}
  - {at: 20.761s, meridian: quorum pause, mayFail: true, via: b, optional: true}
  - {after: 12s, meridian: quorum resume, mayFail: true, via: a, optional: true}
  - {at: 22s, damageTable: a, table: histories, how: dropRows, optional: true}
finally:
  - {after: 4s, meridian: hold shop --release, mayFail: true, via: c}
  - {after: 4s, meridian: quorum resume, mayFail: true, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91617
