# Each procedure and each loss of a database that a scenario file can have, for both testbeds.
clusters: [a, b]
namespaces: [shop]
load: [{rate: 2/s}]
duration: 50s
steps:
  - {at: 1s, start: one, steps: [signal]}
  - {start: two, steps: [signal]}
  - {start: three, steps: [signal]}
  - {backup: b, as: monday}
  - {after: 1s, batch: terminate, matching: "WorkflowId = 'one'"}
  - {describe: one, result: Terminated}
  - {delete: two}
  - {backup: b, as: tuesday}
  - {replicateTo: [a]}
  - {after: 2s, replicateTo: [a, b]}
  - {after: 3s, restore: b, from: monday}
  - {after: 5s, restore: b, from: tuesday}
  - {after: 5s, missingVolume: b, for: 4s}
  - {after: 10s, signal: three}
  - {loseDatabase: b}
  - {followAdvice: a}
  - {meridian: failover nope --to b, error: nope}
expect: {lost: 0, converged: true}
