{% if sql.is_some() %}# Start it in this folder: meridian server --config cluster.yaml
{% else %}# Start it in this folder: meridian witness --config witness.yaml
{% endif %}log: {stdout: true, level: info}
{% if let Some(sql) = sql %}persistence:
  defaultStore: default
  numHistoryShards: {{ init.shards }}
  datastores:
    default:
      sql: {{ sql }}
services:
  frontend:
    rpc: {grpcPort: {{ own.port }}, httpPort: {{ own.http_port }}, bindOnIP: "{{ own.bind_ip() }}"}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 100
  masterClusterName: "{{ own.name }}"
  currentClusterName: "{{ own.name }}"
  clusterInformation:
    "{{ own.name }}":
      enabled: true
      initialFailoverVersion: {{ number }}
      rpcAddress: "{{ own.address() }}"
      httpAddress: "{{ own.host }}:{{ own.http_port }}"
dcRedirectionPolicy: {policy: all-apis-forwarding}
dynamicConfigClient: {filepath: dynamic.yaml}
# The same in every cluster. The servers apply each entry once, and again if it changes.
deployment:
  createSchema: true
  clusters:
{% for place in init.regions %}    - {name: "{{ place.name }}", address: "{{ place.address() }}"}
{% endfor %}  witnesses:
{% for place in init.witnesses %}    - {name: "{{ place.name }}", address: "{{ place.address() }}"}
{% endfor %}  retention: {{ reports::time::format_option(*init.retention) }}
{% if init.protect %}  protectNamespaces: true
{% endif %}  policies:
{% for namespace in init.namespaces %}    {{ self::quoted(namespace) }}: {{ init.policy() }}
{% endfor %}{% else %}witness:
  name: "{{ own.name }}"
  rpcAddress: "{{ own.address() }}"
  grpcPort: {{ own.port }}
  bindOnIP: "{{ own.bind_ip() }}"
  file: witness.db
  # Only these may call the witness, and the members that the quorum adds later.
  members:
{% for place in init.places() %}{% if place.name != own.name %}    - "{{ place.name }}"
{% endif %}{% endfor %}{% endif %}global:
{% if sql.is_some() %}  metrics:
    prometheus: {listenAddress: "{{ metrics }}"}
{% if init.authorization %}  authorization:
    authorizer: default
    claimMapper: default
    # Clusters and witnesses need no entry: they are known by their names.
    certificatePermissions:
      operator: ["temporal-system:admin"]
      application:
{% for permission in init.application_permissions() %}        - {{ self::quoted(permission) }}
{% endfor %}{% endif %}{% endif %}  tls:
    frontend:
      server: {certFile: tls.crt, keyFile: tls.key, clientCaFiles: [ca.crt], requireClientAuth: true}
    remoteClusters:
{% for place in init.places() %}{% if place.name != own.name %}      "{{ place.address() }}":
        server: {certFile: tls.crt, keyFile: tls.key}
        client: {rootCaFiles: [ca.crt], serverName: "{{ place.name }}"}
{% endif %}{% endfor %}
