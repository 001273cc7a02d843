# A new cluster takes the place of an old one. The operator's process dies in the first command, which is run again.
name: A region is replaced by a new one
clusters: {a: {}, b: {}, c: {spare: true}}
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
load: [{rate: 2/s}]
duration: 1m
steps:
  - {at: 3s, meridian: cluster add @c, killAfter: 300ms}
  - {meridian: cluster add @c, result: was added}
  - {meridian: cluster move a --to c, via: b}
  - {meridian: cluster retire a, via: b}
  - {kill: a}
  - {after: 5s, kill: c}
expect: {lost: 0, rpo: 0s, active: b}
