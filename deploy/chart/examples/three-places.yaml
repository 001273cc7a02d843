# Two regions and a witness, in three Kubernetes clusters. The namespace `shop` fails over automatically, and loses nothing.
# Install in any order:
#   helm install meridian deploy/chart -f three-places.yaml --set currentCluster=east
#   helm install meridian deploy/chart -f three-places.yaml --set currentCluster=west
#   helm install meridian deploy/chart -f three-places.yaml --set currentCluster=witness
#
# Each address must lead to the load balancer of its place. The places need these secrets:
#   all three   frontend-tls    tls.crt, tls.key and ca.crt. The certificate has the place's name and the host of its address.
#   regions     internode-tls   the same for the name `internode`, and gossip.key
#               database        password
#               pager           url and signature
clusters:
  - {name: east, address: "temporal.east.example:7233"}
  - {name: west, address: "temporal.west.example:7233"}
witnesses:
  - {name: witness, address: "witness.north.example:7300"}
policies:
  shop: {mode: automatic, order: [east, west], durability: remote}
server:
  config:
    # The chart's default is Temporal's 512, which costs CPU time. An existing installation must keep its number.
    numHistoryShards: 16
    persistence:
      default:
        sql: {host: postgres.databases.svc, existingSecret: database}
    audit: {file: /dev/stdout}
    notifications:
      - urlSecret: {name: pager, key: url}
        signingSecret: {name: pager, key: signature}
  tls:
    frontend: {secret: frontend-tls}
    internode: {secret: internode-tls, serverName: internode}
  frontend:
    service: {type: LoadBalancer}
witness:
  service: {type: LoadBalancer}
