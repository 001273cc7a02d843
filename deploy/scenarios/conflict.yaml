# The branch with the higher failover version wins. The signal of the other branch is reapplied to it.
name: Both sides of a partition signal one workflow
clusters: [a, b]
workers: [a, b]
duration: 20s
steps:
  - {start: order, steps: [signal, signal]}
  - {after: 1s, cut: [a, b]}
  - {failover: b, force: true}
  - {signal: order, via: a}
  - {signal: order, via: b}
  - {query: order, via: b, result: 1}
  - {after: 1s, repair: all}
  - {await: order, via: a, result: Completed}
  - {versions: order, via: a, result: a@1 b@2}
expect: {conflicts: 1, reapplied: 1, lost: 0, doubled: 0}
