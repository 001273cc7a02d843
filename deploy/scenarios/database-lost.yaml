# The runbook's "A lost database without a backup". The last fault shows whether the new database is protected.
name: A database is lost and replaced, and then its region
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s}]
duration: 1m
steps:
  - {at: 5s..8s, loseDatabase: a}
  - {when: {active: b}, meridian: cluster replace a, via: b}
  - {meridian: failback a, via: b}
  - {after: 5s, kill: a}
expect: {lost: 0, rpo: 0s, active: b}
