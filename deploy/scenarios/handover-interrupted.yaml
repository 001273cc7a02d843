# Writes are paused when the link fails. The handover times out, and a keeps the namespace or takes it back.
name: The link fails during a graceful failover
clusters: [a, b]
rtt: 200ms
load: [{rate: 2/s, steps: [signal]}]
duration: 25s
steps:
  - {at: 3s..5s, failover: b, via: a, error: FailedPrecondition}
  - {at: 0s, when: {handover: draining}, cut: [a, b], for: 15s}
expect: {lost: 0, rto: 15s, conflicts: 0, active: a}
