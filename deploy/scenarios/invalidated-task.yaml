# On its branch, a sets a timer after which the order ships. That branch loses, because b has cancelled the order.
# The timer's task is invalidated: it does not fire, even though a is active again when it is due.
name: The timer of a losing branch never fires
clusters: [a, b]
workers: [a, b]
duration: 30s
steps:
  - {start: order, steps: [signal, sleep 15s, activity ship]}
  - {after: 1s, cut: [a, b]}
  - {failover: b, force: true}
  - {signal: order, via: a}
  - {cancel: order, via: b}
  - {after: 1s, repair: all}
  - {after: 5s, failover: a}
  - {at: 25s, describe: order, via: a, result: Canceled}
  - {versions: order, via: a, result: a@1 b@2}
expect: {conflicts: 1, discarded: 1, active: a}
