# The database is lost after an evacuation. The cluster fetches from its peer what the backup lacks.
name: A region is restored from an old backup
clusters: [a, b]
load: [{rate: 2/s, steps: [activity, signal]}]
duration: 30s
steps:
  - {at: 2s, backup: a}
  - {after: 4s..6s, evacuate: a}
  - {after: 2s, restore: a}
  - {after: 10s, failback: a}
expect: {lost: 0, doubled: 0, open: 0, active: a}
