# As cluster-a.yaml, with mTLS on every connection: clients, the peer and operators present certificates.
# Create the certificates first: certificates.sh . (in this folder)
# Then start with: meridian server --config cluster-a.yaml
log: {stdout: true, level: info}
persistence:
  defaultStore: default
  visibilityStore: default
  numHistoryShards: 4
  datastores:
    default:
      sql: {pluginName: sqlite, databaseName: cluster-a.db, connectAttributes: {mode: rwc}} # mode: memory keeps nothing
global:
  tls:
    frontend:
      server: {certFile: a.pem, keyFile: a.key, clientCaFiles: [ca.pem], requireClientAuth: true}
    remoteClusters:
      "127.0.0.1:8233": # the server there must be b, and is presented this cluster's certificate
        server: {certFile: a.pem, keyFile: a.key}
        client: {rootCaFiles: [ca.pem], serverName: b}
    refreshInterval: 10s # new files are used without a restart
    expirationChecks: {warningWindow: 336h}
  metrics:
    prometheus: {listenAddress: "127.0.0.1:7253"}
services:
  frontend:
    rpc: {grpcPort: 7233, bindOnLocalHost: true, httpPort: 7243}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 10
  masterClusterName: a
  currentClusterName: a
  clusterInformation:
    a: {enabled: true, initialFailoverVersion: 1, rpcAddress: "127.0.0.1:7233", httpAddress: "127.0.0.1:7243"}
dcRedirectionPolicy: {policy: all-apis-forwarding}
