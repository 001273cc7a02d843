# A replicated namespace has no policy in the quorum's log, and its record is unreadable. The cluster does not start, although a peer has a copy.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 2, shards: 1}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: manual}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 4.399s, continueAsNew, signal, cancel], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [continueAsNew, update, signal, signal, cancel], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: a}
duration: 32s
steps:
  - {at: 0s, start: damaged, namespace: shop, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal], mayFail: true, optional: true}
  - {at: 2.502s, backup: a, optional: true}
  - {at: 11.481s, kill: a, for: 100ms, optional: true}
  - {at: 11.726s, damage: a, how: changeEvents, workflow: damaged, optional: true}
  - {damage: b, how: changeEvents, workflow: damaged, optional: true}
  - {at: 12.91s, meridian: "failover shop --to b --steps 30,100 --observe 2s --min-tasks 1", killAfter: 19ms, mayFail: true, via: b, optional: true}
  - {at: 13.91s, meridian: failover shop --abort, mayFail: true, via: b, optional: true}
  - {at: 17.852s, meridian: drill run shop --to b --stay 4s --percent 40, mayFail: true, via: a, optional: true}
  - {at: 18.133s, cutNameServer: w, for: 3.201s, optional: true}
  - {kill: w, for: 300ms, optional: true}
  - {at: 19.399s, cut: [b, a], for: 2.854s, optional: true}
  - {at: 19.506s, damageTable: a, table: namespaces, how: truncateRows, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 91569
