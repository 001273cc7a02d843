# What a platform team adds to three-places.yaml: a ResourceQuota's resources, cert-manager, a login for the Web UI, and monitoring.
#   helm install meridian deploy/chart -f three-places.yaml -f platform.yaml --set currentCluster=east
# Besides `database` and `pager`, a region needs the secret `web-login` with the key clientSecret.
# With `helm template`, as in Argo CD, set server.tls.internode.gossipSecret too.
additionalLabels: {team: workflows}
serviceAccount: {create: true}
server:
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
  config:
    authorization:
      authorizer: default
      claimMapper: default
      jwtKeyProvider: {keySourceURIs: ["https://id.example/.well-known/jwks.json"]}
      issuer: https://id.example
      audience: meridian
      groupPermissions: {workflows: ["temporal-system:admin"]}
      certificatePermissions: {shop.example: ["shop:application"]}
  tls:
    internode: {secret: ""}
    certManager:
      enabled: true
      issuerRef: {name: company-ca, kind: ClusterIssuer}
  metrics:
    podMonitor: {enabled: true, additionalLabels: {release: prometheus}}
    prometheusRule: {enabled: true, additionalLabels: {release: prometheus}}
  networkPolicy:
    metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  frontend:
    service: {loadBalancerSourceRanges: [10.0.0.0/8]}
schema:
  resources: &small
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
witness:
  resources: *small
  networkPolicy: {enabled: true}
proxy:
  enabled: true
  resources: *small
  networkPolicy: {enabled: true}
web:
  resources: *small
  auth:
    oidc:
      providerUrl: https://id.example
      clientId: meridian
      existingSecret: web-login
      callbackUrl: https://workflows.example/auth/sso/callback
  ingress:
    enabled: true
    hosts: [workflows.example]
    tls: [{hosts: [workflows.example], secretName: workflows-example}]
  networkPolicy:
    enabled: true
    from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}]
