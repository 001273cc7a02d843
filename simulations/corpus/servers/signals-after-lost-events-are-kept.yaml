# a loses the events of a signal that b lacks, and takes another signal. Going back to the copy of b must keep the second signal.
clusters: [a, b]
namespaces: [shop]
duration: 8s
steps:
  - {at: 0s, backup: a}
  - {at: 1s, start: pay, steps: [signal, signal, signal]}
  - {at: 2s, cut: [a, b], for: 5s}
  - {at: 3s, signal: pay, via: a}
  - {at: 4s, damageTable: a, table: histories, how: dropRows}
  - {at: 6s, signal: pay, via: a}
finally:
  - {after: 20s, followAdvice: a}
expect: {inOrder: true, lost: 1}
seeds: 1
