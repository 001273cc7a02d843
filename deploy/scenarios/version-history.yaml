# Each event has the failover version under which it was written. Those of a end in 1, and those of b in 2.
name: A workflow lives through two failovers
clusters: [a, b]
duration: 15s
steps:
  - {start: order, steps: [signal, update, signal]}
  - {after: 1s, versions: order, result: a@1}
  - {failover: b}
  - {signal: order, via: a} # a forwards it
  - {update: order}
  - {query: order, result: 2}
  - {failover: a}
  - {signal: order}
  - {await: order, via: b, result: Completed}
  - {versions: order, via: b, result: a@1 b@2 a@11}
expect: {conflicts: 0, failovers: 2}
