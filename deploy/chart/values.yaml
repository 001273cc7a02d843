# Layout and names follow Temporal's chart wherever both have the same setting. docs/start/kubernetes.md compares the two.

# The names of the objects begin with fullnameOverride, or else with the release's name and nameOverride (default: meridian).
nameOverride: ""
fullnameOverride: ""
# For every object and pod.
additionalLabels: {}
additionalAnnotations: {}
# Further objects, as maps or as text. Helm renders them as templates.
extraObjects: []
# For the servers, the schema's Job and a witness. With `create`, the Job has a second account, whose name ends with -schema.
serviceAccount:
  create: false
  name: ""
  extraAnnotations: {}
  # Mounts the token for the API of Kubernetes in each pod that has an account. Meridian needs none, but a sidecar may.
  automountToken: false
# `helm upgrade` refuses to change currentCluster, numHistoryShards, initialFailoverVersion, internodeTLS or fullname, unless the
# new value is repeated here, such as `numHistoryShards: 64` after resharding.
confirmChange: {}

# All clusters that replicate with each other: use the same list in every installation, and append new ones. The position
# is the cluster's initial failover version, so two clusters never have the same one. Before you remove an entry, give the later
# ones their numbers as `initialFailoverVersion`.
clusters:
  - name: active
    # Where the others reach its frontend, as host:port. Empty: only within this Kubernetes cluster.
    address: ""
# Members of the quorum that have no cluster, such as {name: witness, address: "witness.example:7300"}.
witnesses: []
# The entry of `clusters` or `witnesses` that is this installation.
currentCluster: active
# Failover policies by namespace, as for `meridian apply`, such as `shop: {mode: automatic, order: [east, west]}`. A missing
# namespace is created in all clusters. With policies or witnesses, all installations form a quorum.
policies: {}
# The servers connect the clusters, form the quorum and apply the policies.
connect:
  enabled: true
  # Of the namespaces that they create.
  retention: 72h
# A HAProxy that gives applications one address for all clusters: see docs/guides/applications.md.
proxy:
  enabled: false
  image: haproxy:3.2
  replicaCount: 2
  # Resolve the clusters' addresses only at the start. Otherwise they must be fully qualified.
  resolveOnce: false
  service: {type: ClusterIP, port: 7233}
  podDisruptionBudget: {maxUnavailable: 1}
  networkPolicy: {enabled: false, from: [], egress: []}
  # This section also takes the settings of a pod that `server` lists.
  resources: {}

# The labels of nodes over which the pods of each kind spread. Name only labels that the nodes have, or nothing spreads.
topologyKeys: [topology.kubernetes.io/zone, kubernetes.io/hostname]

server:
  # multi-process: a Deployment for each service. single-process: one pod, with the settings of `frontend`.
  layout: multi-process
  # Accepts that callers need neither a client certificate nor a token. Anyone who reaches a port then has full access.
  allowNoAuth: false
  image: {repository: meridian, tag: "", pullPolicy: IfNotPresent}
  imagePullSecrets: []
  config:
    logLevel: info
    # Changing it later needs resharding. Each shard costs CPU time, so give a new cluster 16, as `meridian init` does.
    numHistoryShards: 512
    persistence:
      default:
        # sql or cassandra
        driver: sql
        sql:
          # postgres12, mysql8 (also for MariaDB) or, in the layout single-process, sqlite
          driver: postgres12
          host: ""
          # Default: 5432 or 3306.
          port: null
          database: temporal
          user: temporal
          # A secret that has the password, and the key within that secret.
          existingSecret: ""
          secretKey: password
          # Instead, a program that prints the password: {command: PROGRAM, args: [...], timeout: 30s}.
          passwordCommand: {}
          maxConns: 20
          maxConnLifetime: 1h
          # enabled, enableHostVerification, caFile, certFile and keyFile. Any of them turns verified TLS on, unless
          # one of the first two is false. Mount the files with `additionalVolumes`.
          tls: {}
        # Needs a visibility store. `existingSecret`, `secretKey` and `tls` are as for SQL.
        cassandra:
          hosts: []
          port: 9042
          keyspace: temporal
          datacenter: ""
          # Of a keyspace that the chart creates.
          replicationFactor: 3
          # With fewer than three replicas: accept that a power cut loses what a periodic commit log has not synced.
          allowPeriodicCommitLog: false
          user: ""
          existingSecret: ""
          tls: {}
      visibility:
        # Elasticsearch or OpenSearch. Without a host, the default store serves visibility.
        elasticsearch:
          host: ""
          port: 9200
          scheme: https
          # Default: the system's CAs.
          caFile: ""
          index: temporal_visibility_v1_dev
          # Written but not read: see docs/guides/visibility.md.
          secondaryIndex: ""
          user: ""
          existingSecret: ""
    # global.authorization, as in the configuration of the server.
    authorization: {}
    # {file: /dev/stdout, calls: changes} writes the audit log into the log of the pod. `calls: all` adds reads.
    audit: {}
    # Receivers of failover notifications. Each has a `url`, a `urlSecret` that holds one, or a `command`:
    #   - urlSecret: {name: hooks, key: url}
    #     signingSecret: {name: hooks, key: signature}
    notifications: []
    # A secret with a key for each other cluster and witness: its name. The value is the token that the two share.
    clusterTokens: {existingSecret: ""}
    # Credentials for the Temporal cluster of a migration, if it requires any:
    #   address: temporal.example:7233
    #   apiKeySecret: {name: temporal, key: token}
    #   tls: {serverName: temporal.example, caSecret: temporal-ca, secret: temporal-client}
    # Any key of `tls` turns TLS on. `caSecret` has ca.crt, and `secret` a client certificate in tls.crt and tls.key.
    temporal: {}
    dcRedirectionPolicy: all-apis-forwarding
    # Any other key of docs/reference/configuration.md, such as `log: {format: text}`. Maps are merged into the chart's
    # configuration, and lists replace the chart's. "${NAME}" stands for a variable of the pod, such as one from a secret.
    additional: {}
  # As in the configuration of the server: see docs/guides/archival.md.
  archival: {}
  namespaceDefaults: {}
  # Such as `frontend.rps: [{value: 5000}]`. A change restarts nothing.
  dynamicConfig: {}
  # The volume for SQLite. `helm uninstall` keeps it.
  storage: {size: 10Gi, storageClassName: "", existingClaim: ""}
  # Secrets with tls.crt, tls.key and ca.crt, as cert-manager and `meridian init` create them.
  tls:
    # For clients and peers. Peers identify this cluster by its name in the certificate.
    frontend: {secret: "", requireClientAuth: true}
    # For traffic between this cluster's processes: see docs/guides/tls.md. Use a CA that issues no other certificates.
    internode:
      secret: ""
      serverName: ""
      # A secret with the entry gossip.key. Default: `secret` has that entry, or else the chart generates a key.
      gossipSecret: ""
      # In place of `secret`: the chart generates a CA and a certificate for ten years. For a secured frontend, it does so anyway.
      generate: false
      # Accepts that anyone who reaches the internal ports bypasses a secured frontend.
      allowOpen: false
    # cert-manager issues the certificates of the frontend or the witness, of the processes, and of a Web UI with a login.
    certManager:
      enabled: false
      # name, and optionally kind and group. The issuers of all places must have the same CA.
      issuerRef: {}
      # Besides the member's name, the host of its address, the frontend's Service and `meridian`.
      additionalHosts: []
      # Default: those of cert-manager.
      duration: ""
      renewBefore: ""
  metrics:
    annotations: {enabled: true}
    # For the Prometheus operator: the scrape targets and the alerting rules. A Prometheus selects both by their labels.
    podMonitor: {enabled: false, interval: 15s, scrapeTimeout: "", additionalLabels: {}, relabelings: [], metricRelabelings: []}
    prometheusRule: {enabled: false, additionalLabels: {}}
  # Only processes of this cluster reach each other's ports. Without `tls.internode`, nothing else keeps others out.
  networkPolicy:
    enabled: true
    # Who may call, and who may read the metrics, as peers of a NetworkPolicy. Empty: anyone. Include the other places in `from`.
    from: []
    metricsFrom: []
    # Rules of a NetworkPolicy. Empty: no limit. Include DNS, the stores and the other places.
    egress: []
  # Defaults for every service.
  replicaCount: 2
  podDisruptionBudget: {maxUnavailable: 1}
  # The settings of a pod. Each service, `proxy`, `web`, `witness` and `schema` take them too.
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # Replaces the constraints that the chart makes from `topologyKeys`.
  topologySpreadConstraints: []
  priorityClassName: ""
  # An existing account, in place of `serviceAccount`.
  serviceAccountName: ""
  # Their keys replace those of the chart's contexts.
  securityContext: {}
  containerSecurityContext: {}
  deploymentAnnotations: {}
  deploymentLabels: {}
  podAnnotations: {}
  podLabels: {}
  additionalEnv: []
  additionalEnvSecretName: ""
  additionalVolumes: []
  additionalVolumeMounts: []
  additionalInitContainers: []
  sidecarContainers: []
  frontend:
    # Every `service` also takes labels, appProtocol, nodePort, clusterIP, externalTrafficPolicy, loadBalancerClass,
    # loadBalancerIP and loadBalancerSourceRanges.
    service: {type: ClusterIP, port: 7233, httpPort: 7243, annotations: {}}
    # For gRPC. A host may have a path. With mTLS, the controller must pass TLS through.
    ingress: {enabled: false, className: "", annotations: {}, hosts: [], tls: []}
  history: {}
  matching: {}
  worker: {}

# For an installation that is a witness. Of `server`, it uses only allowNoAuth, image, imagePullSecrets, tls.frontend, tls.certManager,
# metrics, config.logLevel and config.clusterTokens.
witness:
  service: {type: ClusterIP, port: 7300, annotations: {}}
  # `helm uninstall` keeps the volume.
  storage: {size: 1Gi, storageClassName: "", existingClaim: ""}
  networkPolicy: {enabled: false, from: [], metricsFrom: [], egress: []}
  # Merged into the witness's configuration.
  additionalConfig: {}
  # This section also takes the other settings of a pod that `server` lists.
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  podAnnotations: {}
  podLabels: {}

# Creates the schema before the server is installed.
schema:
  enabled: true
  # Also upgrades an older schema. See docs/guides/upgrading.md.
  update: false
  backoffLimit: 20
  # This section also takes the settings of a pod that `server` lists. To reach the stores, the Job has the variables, volumes and
  # init containers of `server` too. Its sidecars need Kubernetes 1.29.
  resources: {}

# Temporal's Web UI. Under mTLS, it is deployed only with a certificate of its own and a login.
web:
  enabled: true
  image: temporalio/ui:2.42.1
  # The number of the user in that image.
  runAsUser: 1000
  replicaCount: 1
  service: {type: ClusterIP, port: 8080}
  ingress: {enabled: false, className: "", annotations: {}, hosts: [], tls: []}
  # A client certificate, in tls.crt, tls.key and ca.crt.
  tls: {secret: ""}
  auth:
    # The Web UI's own login. The server must verify the provider's tokens: set `server.config.authorization` too.
    # `existingSecret` has the key clientSecret.
    oidc: {providerUrl: "", clientId: "", existingSecret: "", callbackUrl: "", scopes: [openid, profile, email]}
    # Instead, the port of a sidecar that logs users in and forwards to 127.0.0.1:8080. A NetworkPolicy closes the other ports.
    sidecarPort: null
  podDisruptionBudget: {}
  networkPolicy: {enabled: false, from: [], egress: []}
  # This section also takes the other settings of a pod that `server` lists.
  resources: {}
  additionalEnv: []
