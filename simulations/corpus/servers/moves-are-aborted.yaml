# A failover, an evacuation and a canary are aborted.
clusters:
  a: {shards: 2}
  b: {shards: 2}
namespaces:
  shop: {mode: manual}
  bills: {mode: manual}
load:
  - {rate: 0.5/s, steps: [signal]}
  - {rate: 0.5/s, steps: [activity]}
duration: 36s
steps:
  - {at: 2s, slowLink: [a, b], by: 600ms, for: 10s}
  - {at: 3s, meridian: failover shop --to b, via: a, error: abort}
  - {at: 4s, meridian: failover shop --abort, via: a}
  - {at: 7s, meridian: evacuate a, via: a, mayFail: true}
  - {at: 7.5s, meridian: evacuate a --abort, via: a, mayFail: true}
  - {at: 13s, meridian: failback a, via: a, mayFail: true}
  - {meridian: failover shop --to a, via: a}
  - {at: 15s, meridian: "failover shop --to b --steps 30,100 --observe 4s --min-tasks 1", via: b, error: abort}
  - {at: 17s, meridian: failover shop --abort, via: b}
  - {at: 20s, meridian: drill schedule once shop --to b --stay 2s --yes, via: a}
  - {after: 1s, meridian: drill unschedule once, via: a}
  - {at: 27s, meridian: failover shop --to b --prefix load-1- --force --yes, via: b}
  - {after: 100ms, kill: a, for: 2s}
  - {after: 4s, meridian: failover shop --to a, via: a}
finally:
  - {after: 3s, meridian: placement shop --coalesce, via: a}
expect: {inOrder: true, truthful: true}
seeds: 1
firstSeed: 1
