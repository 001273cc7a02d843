# One cluster in one process, with its data in a SQLite file. `systemctl start meridian` runs it.
# It listens only on localhost. For remote access, set `bindOnIP` instead of `bindOnLocalHost`, and the addresses below.
# Each cluster that replicates with this one needs a different name and `initialFailoverVersion`.
log: {stdout: true, level: info}
persistence:
  defaultStore: default
  numHistoryShards: 4 # cannot be changed after the database is created
  datastores:
    default:
      sql: {pluginName: sqlite, databaseName: /var/lib/meridian/cluster.db, connectAttributes: {mode: rwc}}
global:
  metrics: {prometheus: {listenAddress: "127.0.0.1:9090"}}
services:
  frontend: {rpc: {grpcPort: 7233, httpPort: 7243, bindOnLocalHost: true}}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 100 # must be the same in all connected clusters
  masterClusterName: a
  currentClusterName: a
  clusterInformation:
    a: {enabled: true, initialFailoverVersion: 1, rpcAddress: "127.0.0.1:7233", httpAddress: "127.0.0.1:7243"}
dcRedirectionPolicy: {policy: all-apis-forwarding}
