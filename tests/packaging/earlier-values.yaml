# The defaults of the chart 0.2.0. `helm upgrade --reuse-values` puts them in place of the present ones.
clusters:
  - name: active
    address: ""
currentCluster: active
connect:
  enabled: true
  image: temporalio/admin-tools:1.29.1-tctl-1.18.4-cli-1.5.0
  env: []
server:
  image: {repository: meridian, tag: "", pullPolicy: IfNotPresent}
  imagePullSecrets: []
  config:
    logLevel: info
    numHistoryShards: 512
    persistence:
      default:
        sql:
          driver: postgres12
          host: ""
          port: 5432
          database: temporal
          user: temporal
          existingSecret: ""
          maxConns: 20
          maxConnLifetime: 1h
          tls: {}
    authorization: {}
    dcRedirectionPolicy: all-apis-forwarding
  dynamicConfig: {}
  tls:
    frontend: {secret: "", requireClientAuth: true}
    internode: {secret: "", serverName: ""}
  metrics:
    annotations: {enabled: true}
    podMonitor: {enabled: false, interval: 15s}
    prometheusRule: {enabled: false}
  networkPolicy: {enabled: true}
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
schema:
  enabled: true
  update: false
  backoffLimit: 20
web:
  enabled: true
  image: temporalio/ui:2.42.1
  replicaCount: 1
  service: {type: ClusterIP, port: 8080}
  additionalEnv: []
