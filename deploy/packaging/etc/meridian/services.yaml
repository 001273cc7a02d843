# One cluster of several processes that share a database. `systemctl start meridian@history` runs one of them; there are
# frontend, history, matching and worker. Prepare the database first: `meridian schema setup --store URL`.
# Processes on several machines have the same file, except for `broadcastAddress`.
log: {stdout: true, level: info}
persistence:
  defaultStore: default
  numHistoryShards: 16 # cannot be changed after the database is created
  datastores:
    default:
      sql: {pluginName: postgres12, databaseName: meridian, connectAddr: "127.0.0.1:5432", user: meridian, password: PASSWORD}
global:
  membership: {broadcastAddress: 127.0.0.1} # the address of this machine, as the other processes reach it
  metrics: {prometheus: {listenAddress: "127.0.0.1:9090"}}
services:
  frontend: {rpc: {grpcPort: 7233, membershipPort: 6933, httpPort: 7243, bindOnLocalHost: true}}
  internal-frontend: {rpc: {grpcPort: 7236, bindOnLocalHost: true}}
  history: {rpc: {grpcPort: 7234, membershipPort: 6934, httpPort: 7244, bindOnLocalHost: true}}
  matching: {rpc: {grpcPort: 7235, membershipPort: 6935, httpPort: 7245, bindOnLocalHost: true}}
  worker: {rpc: {grpcPort: 7239, membershipPort: 6939, httpPort: 7249, bindOnLocalHost: true}}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 100 # must be the same in all connected clusters
  masterClusterName: a
  currentClusterName: a
  clusterInformation:
    a: {enabled: true, initialFailoverVersion: 1, rpcAddress: "127.0.0.1:7233", httpAddress: "127.0.0.1:7243"}
dcRedirectionPolicy: {policy: all-apis-forwarding}
