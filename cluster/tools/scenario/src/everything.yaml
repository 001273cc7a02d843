name: "Everything: \"all\" keys"
clusters:
  us-east: {processes: 3, shards: 8}
  b: {processes: 1, shards: 4}
  c: {processes: 1, shards: 4, spare: true}
witnesses: [w]
rtt: 0.5ms
links:
  us-east-b: {rtt: 80ms}
retention: 10m
maxEvents: 100
namespaces:
  shop: {mode: automatic, order: [b, us-east], detection: fast, durability: remote, minimumStay: 90s, returns: true, allowDataLoss: true, replicaTimeout: 1.5s, maxLag: 1m, retryActivities: true}
workers: [b]
load:
  - {namespace: shop, rate: 0.5/s, steps: [activity, activity pay, activity ship 2s, sleep 1s, signal, update, child, child 2s, nexus, nexus 2s, continueAsNew, slowTasks 1s, cancel], via: b, interval: 2s}
  - {namespace: shop, rate: 5/s, steps: [activity]}
duration: 2m
steps:
  - {at: 5s..8s, kill: us-east/2, for: 30s}
  - {when: {active: b, namespace: shop}, after: 1s, freeze: w}
  - {when: {workflowStarts: Order}, isolate: b}
  - {when: {activityStarts: pay, replicated: true}, cut: [b, w], oneWay: true}
  - {when: {activityCompletes: pay}, slowLink: [b, w], by: 200ms}
  - {when: {handover: draining}, slowDatabase: b, by: 1s}
  - {when: {signalArrives: x}, repair: b, optional: true}
  - {when: {signalAccepted: x}, repair: b, optional: true}
  - {when: {updateArrives: x}, repair: b, optional: true}
  - {when: {updateAccepted: x}, repair: b, optional: true}
  - {when: {childStarts: x}, repair: b, optional: true}
  - {when: {childCompletes: x}, repair: b, optional: true}
  - {when: {timerStarts: x}, repair: b, optional: true}
  - {when: {timerFires: x}, repair: b, optional: true}
  - {fullDatabase: b}
  - {skewClock: w, by: -30s}
  - {anyFault: 2, for: 10s}
  - {repair: all}
  - {backup: b, as: monday}
  - {backup: b}
  - {restore: b, from: monday}
  - {restore: b}
  - {loseDatabase: w}
  - {damage: b, how: changeEvents, workflow: order-1}
  - {missingVolume: b, for: 5s}
  - {failWorkers: b, for: 5s}
  - {cutNameServer: b, for: 5s}
  - {stop: us-east/1, for: 5s}
  - {isolate: us-east/3}
  - {breakLink: [b, w]}
  - {flakyDatabase: b}
  - {driftClock: w, by: -5ms}
  - {secondCopy: b}
  - {upgrade: us-east/1}
  - {downgrade: b}
  - {reshard: b, shards: 8}
  - {switchDatabase: b}
  - {damageTable: b, table: shards, how: rollBack}
  - {activeCluster: b, namespace: shop}
  - {changeSettings: Scratch, namespace: shop}
  - {rewind: 5s, matching: "WorkflowId = 'one'", namespace: shop}
  - {meridian: cluster add @c, killAfter: 500ms, via: b}
  - {meridian: [quorum, pause, "--reason", a new rack], result: paused}
  - {followAdvice: b}
  - {replicateTo: [b, c], namespace: shop}
  - {batch: terminate, matching: "WorkflowId = 'one'", namespace: shop}
  - {failover: b, namespace: shop, force: true, withoutQuorum: true}
  - {failover: b, namespace: shop, prefix: eu-, percent: 5}
  - {evacuate: us-east, to: b, mayFail: true, via: b}
  - {failback: us-east, force: true}
  - {start: one, namespace: shop, steps: [], error: AlreadyExists}
  - {signal: one, namespace: shop}
  - {update: one, namespace: shop}
  - {query: one, namespace: shop, result: "2"}
  - {cancel: one, namespace: shop}
  - {terminate: one, namespace: shop}
  - {reset: one, namespace: shop}
  - {delete: one, namespace: shop}
  - {describe: one, namespace: shop}
  - {await: one, namespace: shop}
  - {versions: one, namespace: shop, result: b@2}
finally:
  - {after: 1s, meridian: quorum resume, mayFail: true}
expect: {lost: 0, doubled: 0, reapplied: 1.., discarded: 0..5, repeatedActivities: 0, conflicts: 1, zombies: 0, nondeterminism: 0, open: 0, failovers: 2, rpo: 0s, rto: 10s, active: {shop: b}, converged: true, inOrder: true, truthful: true}
seeds: 7
firstSeed: 3
