# An event was first recorded as acknowledged after a snapshot had taken it from the replica. The checker did not know that the replica had stored it.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 2}
witnesses: [w]
retention: 50m
namespaces:
  shop: {mode: automatic, detection: fast, durability: remote-or-wait, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [update, nexus 7.839s, child 7.839s, activity work 726ms], interval: 2.5s}
  - {namespace: shop, rate: 0.4/s, steps: [nexus 851ms, update, continueAsNew], interval: 2.5s}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 0s, start: damaged, namespace: shop, steps: [sleep 2s, sleep 2s, sleep 2s, sleep 2s, sleep 2s, signal], mayFail: true, optional: true}
  - {at: 2.537s, backup: a, optional: true}
  - {at: 2.857s, kill: a, for: 100ms, optional: true}
  - {at: 4.438s, meridian: failover shop --to b --prefix load-1-, mayFail: true, via: b, optional: true}
  - {at: 5.197s, cut: [b, a], for: 2.46s, optional: true}
  - {at: 5.494s, damageTable: a, table: all, how: rollBack, optional: true}
  - {at: 5.669s, kill: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 107406
