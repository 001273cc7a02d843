# A replica loses runs that then expire in its peer. The operator discards what is left of them.
clusters:
  a: {processes: 1, shards: 2}
  b: {processes: 1, shards: 2}
witnesses: [w]
retention: 14s
namespaces:
  shop: {mode: automatic, detection: fast, durability: local, minimumStay: 10s, returns: true}
load:
  - {namespace: shop, rate: 0.6/s, steps: [nexus 898ms, signal, signal, update], interval: 100ms}
  - {namespace: shop, rate: 0.4/s, steps: [signal, signal, update, nexus 72ms], interval: 100ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 4.41s, backup: b, optional: true}
  - {at: 9.314s, cutNameServer: a, for: 23.597s, optional: true}
  - {kill: a, for: 300ms, optional: true}
  - {at: 9.452s, slowDatabase: a, by: 200ms, for: 768ms, optional: true}
  - {at: 9.739s, kill: b, for: 100ms, optional: true}
  - {at: 11.266s, cut: [b, a], for: 3.987s, optional: true}
  - {at: 11.384s, damageTable: b, table: runs, how: dropRows, optional: true}
  - {at: 13.333s, skewClock: w, by: 70s, for: 12.345s, optional: true}
  - {kill: w, for: 100ms, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50275
