# Events of a run are damaged before the replica has them. The remedies of the guide end the finding.
clusters:
  a: {processes: 1, shards: 4}
  b: {processes: 1, shards: 1}
witnesses: [w]
rtt: 80ms
retention: 50m
namespaces:
  shop: {mode: automatic, durability: local}
workers: [a, b]
load:
  - {namespace: shop, rate: 0.6/s, steps: [continueAsNew, update, sleep 5.153s], interval: 700ms}
  - {namespace: shop, rate: 0.4/s, steps: [sleep 5.839s, continueAsNew, activity work 111ms], interval: 700ms}
  - {namespace: shop, rate: 0.3/s, steps: [signal], via: b}
duration: 32s
steps:
  - {at: 3.664s, backup: a, optional: true}
  - {at: 4.623s, meridian: failover shop --to b --percent 40 --force --yes, mayFail: true, via: b, optional: true}
  - {at: 14.266s, cut: [b, a], for: 8.792s, optional: true}
  - {at: 14.354s, cut: [b, a], for: 1.769s, optional: true}
  - {at: 14.409s, damageTable: a, table: visibility, how: dropRows, optional: true}
  - {at: 18.917s, backup: a, optional: true}
  - {at: 21.057s, damage: a, how: dropItem, optional: true}
  - {damage: a, how: dropItem, optional: true}
  - {damage: a, how: changeRecord, optional: true}
  - {damage: a, how: changeEvents, optional: true}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 50285
