# For `meridian test`, with the application in python/ or go/. b knows that `charge` is due, but never learns that it has run.
name: A region is lost right after a payment
clusters: [a, b]
namespaces: [shop]
steps:
  - {when: {activityStarts: charge, replicated: true}, cut: [a, b]}
  - {when: {activityCompletes: charge}, kill: a}
  - {failover: b, force: true}
expect: {lost: 0, open: 0, nondeterminism: 0, active: b}
