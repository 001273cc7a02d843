# The active cluster restarts while the majority is stopped for maintenance. It serves again once the operator vouches for it.
clusters: {a: {shards: 2}, b: {shards: 2}}
witnesses: [w]
namespaces:
  shop: {mode: automatic}
load: [{rate: 1/s}]
duration: 30s
steps:
  - {at: 2s, meridian: quorum pause, via: a}
  - {after: 1s, kill: b, for: 25s}
  - {kill: w, for: 25s}
  - {after: 1s, start: before, via: a}
  - {at: 10s, kill: a, for: 1s}
  - {at: 14s, start: refused, via: a, error: Unavailable}
  - {failover: a, force: true, withoutQuorum: true}
  - {start: served, via: a}
finally:
  - {after: 4s, meridian: quorum resume, via: a}
expect: {lost: 0, inOrder: true, truthful: true}
seeds: 1
