# Layout and names follow Temporal's chart wherever both have the same setting.

# All clusters that replicate with each other: use the same list in every installation, and append new ones. The position
# is the cluster's initial failover version, so two clusters never have the same one.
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
  resources: {}

# The labels of nodes over which the pods of each kind spread. Name only labels that the nodes have, or nothing spreads.
topologyKeys: [topology.kubernetes.io/zone, kubernetes.io/hostname]

server:
  # multi-process: a Deployment for each service. single-process: one pod, with the settings of `frontend`.
  layout: multi-process
  image: {repository: meridian, tag: "", pullPolicy: IfNotPresent}
  imagePullSecrets: []
  config:
    logLevel: info
    # Cannot be changed after the database is created.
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
          # A secret that has the password under the key `password`.
          existingSecret: ""
          maxConns: 20
          maxConnLifetime: 1h
          # enabled, enableHostVerification, caFile, certFile and keyFile. Mount the files with `additionalVolumes`.
          tls: {}
        # Needs a visibility store. `existingSecret` and `tls` are as for SQL.
        cassandra:
          hosts: []
          port: 9042
          keyspace: temporal
          datacenter: ""
          # Of a keyspace that the chart creates.
          replicationFactor: 3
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
  # Such as `frontend.rps: [{value: 5000}]`. A change restarts nothing.
  dynamicConfig: {}
  # The volume for SQLite. `helm uninstall` keeps it.
  storage: {size: 10Gi, storageClassName: "", existingClaim: ""}
  # Secrets with tls.crt, tls.key and ca.crt, as cert-manager creates them.
  tls:
    # For clients and peers. Peers identify this cluster by its name in the certificate.
    frontend: {secret: "", requireClientAuth: true}
    # For traffic between this cluster's processes. The secret has one more entry, gossip.key: see docs/guides/tls.md.
    internode: {secret: "", serverName: ""}
  metrics:
    annotations: {enabled: true}
    # For the Prometheus operator: the scrape targets and the alerting rules.
    podMonitor: {enabled: false, interval: 15s}
    prometheusRule: {enabled: false}
  # Only processes of this cluster reach each other's ports. Without `tls.internode`, nothing else keeps others out.
  networkPolicy: {enabled: true}
  # Defaults for every service.
  replicaCount: 2
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  podAnnotations: {}
  podLabels: {}
  additionalEnv: []
  additionalVolumes: []
  additionalVolumeMounts: []
  podDisruptionBudget: {maxUnavailable: 1}
  frontend:
    service: {type: ClusterIP, port: 7233, httpPort: 7243, annotations: {}}
  history: {}
  matching: {}
  worker: {}

# For an installation that is a witness. Of `server`, it uses only image, imagePullSecrets, tls.frontend, config.logLevel and
# config.clusterTokens.
witness:
  service: {type: ClusterIP, port: 7300, annotations: {}}
  # `helm uninstall` keeps the volume.
  storage: {size: 1Gi, storageClassName: "", existingClaim: ""}
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  podAnnotations: {}
  podLabels: {}

# Creates the schema before the server is installed.
schema:
  enabled: true
  # Also upgrades an older schema. Servers of release 0.2 must be stopped first: see docs/guides/upgrading.md.
  update: false
  backoffLimit: 20

web:
  enabled: true
  image: temporalio/ui:2.42.1
  # The number of the user in that image.
  runAsUser: 1000
  replicaCount: 1
  service: {type: ClusterIP, port: 8080}
  additionalEnv: []
