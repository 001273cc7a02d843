# The configuration of the container. `entrypoint` substitutes environment variables: ${NAME}, or ${NAME:-this} with a default.
# A line that names a variable without a value is left out, with all that is indented below it. Temporal's images know the same
# names, except for MERIDIAN_... and those that `entrypoint` derives.
log:
  stdout: true
  level: "${LOG_LEVEL:-info}"
persistence:
  defaultStore: default
  visibilityStore: search # ${ES_ADDRESS}
  secondaryVisibilityStore: second # ${ES_ADDRESS} ${ES_SEC_VIS_INDEX}
  numHistoryShards: ${NUM_HISTORY_SHARDS:-4}
  datastores:
    default:
      sql: # ${HAS_SQL}
        pluginName: "${DB:-sqlite}"
        databaseName: "${DBNAME:-temporal}"
        connectAddr: "${DB_ADDRESS}"
        user: "${DB_USER}"
        password: "${DB_PASSWORD}"
        maxConns: ${SQL_MAX_CONNS}
        maxConnLifetime: "${SQL_MAX_CONN_TIME}"
        tls:
          enabled: ${SQL_TLS_ENABLED}
          enableHostVerification: ${SQL_HOST_VERIFICATION}
          caFile: "${SQL_CA}"
          certFile: "${SQL_CERT}"
          keyFile: "${SQL_CERT_KEY}"
      cassandra: # ${HAS_CASSANDRA}
        hosts: "${CASSANDRA_SEEDS}"
        port: ${CASSANDRA_PORT}
        keyspace: "${KEYSPACE:-temporal}"
        datacenter: "${MERIDIAN_CASSANDRA_DATACENTER}"
        user: "${CASSANDRA_USER}"
        password: "${CASSANDRA_PASSWORD}"
        maxConns: ${CASSANDRA_MAX_CONNS}
        allowPeriodicCommitLog: ${MERIDIAN_CASSANDRA_ALLOW_PERIODIC_COMMIT_LOG}
        tls:
          enabled: ${CASSANDRA_TLS_ENABLED}
          enableHostVerification: ${CASSANDRA_HOST_VERIFICATION}
          serverName: "${CASSANDRA_HOST_NAME}"
          caFile: "${CASSANDRA_CA}"
          caData: "${CASSANDRA_CA_DATA}"
          certFile: "${CASSANDRA_CERT}"
          certData: "${CASSANDRA_CERT_DATA}"
          keyFile: "${CASSANDRA_CERT_KEY}"
          keyData: "${CASSANDRA_CERT_KEY_DATA}"
    search: # ${ES_ADDRESS}
      elasticsearch:
        url: {scheme: "${ES_SCHEME:-http}", host: "${ES_ADDRESS}"}
        username: "${ES_USER}"
        password: "${ES_PWD}"
        indices: {visibility: "${ES_VIS_INDEX}"}
        tls: {enabled: true, enableHostVerification: true, caFile: "${MERIDIAN_ES_CA}"}
    second: # ${ES_ADDRESS} ${ES_SEC_VIS_INDEX}
      elasticsearch:
        url: {scheme: "${ES_SCHEME:-http}", host: "${ES_ADDRESS}"}
        username: "${ES_USER}"
        password: "${ES_PWD}"
        indices: {visibility: "${ES_SEC_VIS_INDEX}"}
        tls: {enabled: true, enableHostVerification: true, caFile: "${MERIDIAN_ES_CA}"}
global:
  membership:
    broadcastAddress: "${TEMPORAL_BROADCAST_ADDRESS}"
    gossipKeyFile: "${MERIDIAN_GOSSIP_KEY_FILE}"
  allowOpenInternode: ${MERIDIAN_ALLOW_OPEN_INTERNODE}
  allowAnyAudience: ${MERIDIAN_JWT_ALLOW_ANY_AUDIENCE}
  metrics:
    prometheus:
      listenAddress: "${PROMETHEUS_ENDPOINT:-127.0.0.1:9090}"
  tls:
    refreshInterval: "${TEMPORAL_TLS_REFRESH_INTERVAL}"
    expirationChecks:
      warningWindow: "${TEMPORAL_TLS_EXPIRATION_CHECKS_WARNING_WINDOW}"
      errorWindow: "${TEMPORAL_TLS_EXPIRATION_CHECKS_ERROR_WINDOW}"
      checkInterval: "${TEMPORAL_TLS_EXPIRATION_CHECKS_CHECK_INTERVAL}"
    internode:
      server:
        certFile: "${TEMPORAL_TLS_SERVER_CERT}"
        certData: "${TEMPORAL_TLS_SERVER_CERT_DATA}"
        keyFile: "${TEMPORAL_TLS_SERVER_KEY}"
        keyData: "${TEMPORAL_TLS_SERVER_KEY_DATA}"
        clientCaFiles: ["${TEMPORAL_TLS_SERVER_CA_CERT}"]
        clientCaData: ["${TEMPORAL_TLS_SERVER_CA_CERT_DATA}"]
        requireClientAuth: ${TEMPORAL_TLS_REQUIRE_CLIENT_AUTH}
      client:
        serverName: "${TEMPORAL_TLS_INTERNODE_SERVER_NAME}"
        disableHostVerification: ${TEMPORAL_TLS_INTERNODE_DISABLE_HOST_VERIFICATION}
        rootCaFiles: ["${TEMPORAL_TLS_SERVER_CA_CERT}"]
        rootCaData: ["${TEMPORAL_TLS_SERVER_CA_CERT_DATA}"]
    frontend:
      server:
        certFile: "${TEMPORAL_TLS_FRONTEND_CERT}"
        certData: "${TEMPORAL_TLS_FRONTEND_CERT_DATA}"
        keyFile: "${TEMPORAL_TLS_FRONTEND_KEY}"
        keyData: "${TEMPORAL_TLS_FRONTEND_KEY_DATA}"
        clientCaFiles:
          - "${TEMPORAL_TLS_CLIENT1_CA_CERT}"
          - "${TEMPORAL_TLS_CLIENT2_CA_CERT}"
        clientCaData:
          - "${TEMPORAL_TLS_CLIENT1_CA_CERT_DATA}"
          - "${TEMPORAL_TLS_CLIENT2_CA_CERT_DATA}"
        requireClientAuth: ${TEMPORAL_TLS_REQUIRE_CLIENT_AUTH}
  authorization:
    jwtKeyProvider:
      keySourceURIs:
        - "${TEMPORAL_JWT_KEY_SOURCE1}"
        - "${TEMPORAL_JWT_KEY_SOURCE2}"
      refreshInterval: "${TEMPORAL_JWT_KEY_REFRESH}"
    audience: "${TEMPORAL_JWT_AUDIENCE}"
    issuer: "${MERIDIAN_JWT_ISSUER}"
    permissionsRegex: "${TEMPORAL_JWT_PERMISSIONS_REGEX}"
    permissionsClaimName: "${TEMPORAL_JWT_PERMISSIONS_CLAIM}"
    authorizer: "${TEMPORAL_AUTH_AUTHORIZER}"
    claimMapper: "${TEMPORAL_AUTH_CLAIM_MAPPER}"
services:
  frontend:
    rpc:
      grpcPort: ${FRONTEND_GRPC_PORT:-7233}
      membershipPort: ${FRONTEND_MEMBERSHIP_PORT}
      httpPort: ${FRONTEND_HTTP_PORT:-7243}
      bindOnIP: "${BIND_ON_IP:-0.0.0.0}"
  # APART is where these listen, if SERVICES says that the process is one of several.
  internal-frontend: {rpc: {bindOnIP: "${APART}", grpcPort: ${INTERNAL_FRONTEND_GRPC_PORT:-7236}}}
  history:
    rpc: {bindOnIP: "${APART}", grpcPort: ${HISTORY_GRPC_PORT:-7234}, membershipPort: ${HISTORY_MEMBERSHIP_PORT:-6934}, httpPort: 7244}
  matching:
    rpc: {bindOnIP: "${APART}", grpcPort: ${MATCHING_GRPC_PORT:-7235}, membershipPort: ${MATCHING_MEMBERSHIP_PORT:-6935}, httpPort: 7245}
  worker:
    rpc: {bindOnIP: "${APART}", grpcPort: ${WORKER_GRPC_PORT:-7239}, membershipPort: ${WORKER_MEMBERSHIP_PORT:-6939}, httpPort: 7249}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: ${MERIDIAN_FAILOVER_VERSION_INCREMENT:-100}
  masterClusterName: "${MERIDIAN_CLUSTER:-active}"
  currentClusterName: "${MERIDIAN_CLUSTER:-active}"
  clusterInformation:
    "${MERIDIAN_CLUSTER:-active}":
      enabled: true
      initialFailoverVersion: ${MERIDIAN_INITIAL_FAILOVER_VERSION:-1}
      rpcAddress: "${CLUSTER_RPC_ADDRESS:-127.0.0.1:7233}"
      httpAddress: "${CLUSTER_HTTP_ADDRESS}"
dcRedirectionPolicy:
  policy: "${MERIDIAN_REDIRECTION_POLICY:-all-apis-forwarding}"
dynamicConfigClient:
  filepath: "${DYNAMIC_CONFIG_FILE_PATH}"
