# A run goes back to a backup, and writes other events under the same IDs. After the repair, its peer drops those events from quarantine.
clusters: [a, b]
namespaces: [shop]
duration: 8s
steps:
  - {at: 1s, start: pay, steps: [signal, signal, signal, signal]}
  - {at: 2s, backup: a}
  - {at: 3s, signal: pay, via: a}
  - {at: 4s, cut: [a, b], for: 3s}
  - {at: 4s, damage: a, how: rollBack, workflow: pay}
  - {at: 5s, signal: pay, via: a}
finally:
  - {after: 20s, followAdvice: a}
expect: {inOrder: true}
seeds: 1
