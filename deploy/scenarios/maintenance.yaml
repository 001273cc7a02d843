# All namespaces leave a region, its machines are switched off for a while, and the namespaces return.
name: A region is evacuated for maintenance
clusters: [a, b]
namespaces: [shop, billing]
load:
  - {namespace: shop, rate: 2/s, steps: [activity, signal]}
  - {namespace: billing, rate: 1/s, steps: [sleep 2s, update]}
duration: 30s
steps:
  - {at: 3s..5s, evacuate: a}
  - {after: 1s, kill: a, for: 5s}
  - {after: 15s, failback: a}
expect: {lost: 0, rpo: 0s, rto: 3s, conflicts: 0, failovers: 4, active: a}
