# This fails: without a quorum, the outage lasts until somebody has forced the failover.
name: Nobody notices for half a minute
clusters: [a, b]
load: [{rate: 1/s}]
duration: 45s
steps:
  - {at: 5s, kill: a}
  - {after: 30s, failover: b, force: true}
expect: {rto: 15s}
