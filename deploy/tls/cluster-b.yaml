# As cluster-b.yaml, with mTLS on every connection: clients, the peer and operators present certificates.
# Create the certificates first: certificates.sh . (in this folder)
# Then start with: meridian server --config cluster-b.yaml
log: {stdout: true, level: info}
persistence:
  defaultStore: default
  visibilityStore: default
  numHistoryShards: 4
  datastores:
    default:
      sql: {pluginName: sqlite, databaseName: cluster-b.db, connectAttributes: {mode: rwc}} # mode: memory keeps nothing
global:
  tls:
    frontend:
      server: {certFile: b.pem, keyFile: b.key, clientCaFiles: [ca.pem], requireClientAuth: true}
    remoteClusters:
      "127.0.0.1:7233": # the server there must be a, and is presented this cluster's certificate
        server: {certFile: b.pem, keyFile: b.key}
        client: {rootCaFiles: [ca.pem], serverName: a}
    refreshInterval: 10s # new files are used without a restart
    expirationChecks: {warningWindow: 336h}
  metrics:
    prometheus: {listenAddress: "127.0.0.1:8253"}
services:
  frontend:
    rpc: {grpcPort: 8233, bindOnLocalHost: true, httpPort: 8243}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 10
  masterClusterName: b
  currentClusterName: b
  clusterInformation:
    b: {enabled: true, initialFailoverVersion: 2, rpcAddress: "127.0.0.1:8233", httpAddress: "127.0.0.1:8243"}
dcRedirectionPolicy: {policy: all-apis-forwarding}
