# The standby's rows are damaged in several ways, and then the active region is lost. See docs/guides/damaged-data.md.
name: The standby repairs its damaged runs before it has to take over
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s}]
duration: 1m
steps:
  - {at: 4s..6s, damage: b, how: changeEvents}
  - {after: 2s, damage: b, how: changeRecord}
  - {after: 2s, damage: b, how: dropTask}
  - {after: 35s, kill: a}
expect: {lost: 0, rpo: 0s, active: b}
