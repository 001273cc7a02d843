# Region a is up, but the activities of its workers fail. The operator takes the work away from it, and gives it back later.
name: The workers of a region fail
clusters: [a, b]
namespaces: [shop]
workers: [a, b]
load: [{rate: 5/s, steps: [activity]}]
duration: 40s
steps:
  - {at: 2s, failWorkers: a, for: 25s}
  - {at: 12s, meridian: evacuate a --workers}
  - {at: 30s, failback: a}
expect: {lost: 0, open: 0, conflicts: 0, active: a}
