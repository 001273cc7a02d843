# A workflow ID has one current run. That of a becomes a zombie, although its start was acknowledged and its activity has run.
name: Both sides of a partition start the same workflow ID
clusters: [a, b]
workers: [a, b]
duration: 20s
steps:
  - {cut: [a, b]}
  - {failover: b, force: true}
  - {start: order, via: a, steps: [activity charge, signal]}
  - {start: order, via: b, steps: [activity charge, signal]}
  - {after: 2s, repair: all}
  - {after: 5s, versions: order, via: a, result: b@2}
  - {start: order, via: a, error: AlreadyExists}
  - {signal: order}
  - {await: order, result: Completed}
expect: {zombies: 1, lost: 1, repeatedActivities: 1, open: 0}
