# Two installations that replicate with each other, in two Kubernetes clusters:
#   helm install meridian deploy/chart -f two-clusters.yaml --set currentCluster=east
#   helm install meridian deploy/chart -f two-clusters.yaml --set currentCluster=west
# Each needs these secrets: `database` with the key `password`; `frontend-tls`, whose certificate names the cluster, and
# `internode-tls`, which has a gossip.key too.
clusters:
  - {name: east, address: "temporal.east.example:7233"}
  - {name: west, address: "temporal.west.example:7233"}
server:
  config:
    # The chart's default is Temporal's 512, which costs CPU time. An existing installation must keep its number.
    numHistoryShards: 16
    persistence:
      default:
        sql: {host: postgres.databases.svc, existingSecret: database}
  tls:
    frontend: {secret: frontend-tls}
    internode: {secret: internode-tls, serverName: internode}
  frontend:
    service: {type: LoadBalancer}
