# Two mistakes are undone, and a region is lost in the middle of each repair.
name: Mistakes are undone
clusters: [a, b]
witnesses: [w]
namespaces:
  shop: {mode: automatic, durability: remote}
workers: [a, b]
load: [{rate: 2/s, steps: [activity, signal, activity]}]
duration: 70s
steps:
  - {at: 5s, meridian: namespace soft-delete shop}
  - {at: 7s, kill: a, for: 15s}
  - {at: 18s, meridian: namespace restore shop, via: b, result: is restored}
  - {at: 40s, meridian: hold shop --reason bad-build}
  - {at: 42s, meridian: rewind shop --to 6s}
  - {at: 50s, kill: b}
  - {at: 62s, meridian: hold shop --release, via: a}
expect: {lost: 0, doubled: 0, open: 0, conflicts: 0, active: a}
