{% if record.config_dir.as_os_str().is_empty() %}# Start it in this folder: {{ record.start_command(own.name.as_str()) }}
{% endif %}log: {stdout: true, level: info}
{% if let Some(sql) = sql %}persistence:
  defaultStore: default
  numHistoryShards: {{ record.shards }}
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
      initialFailoverVersion: {{ failover_version }}
      rpcAddress: "{{ own.address() }}"
      httpAddress: "{{ own.host }}:{{ own.http_port }}"
dcRedirectionPolicy: {policy: all-apis-forwarding}
dynamicConfigClient: {filepath: {{ record.path("dynamic.yaml") }}}
# The same in every cluster. The servers apply each entry once, and again if it changes.
deployment:
  createSchema: true
  clusters:
{% for place in record.regions %}    - {name: "{{ place.name }}", address: "{{ place.address() }}"}
{% endfor %}  witnesses:
{% for place in record.witnesses %}    - {name: "{{ place.name }}", address: "{{ place.address() }}"}
{% endfor %}  retention: {{ reports::time::format_option(record.retention()) }}
{% if record.protect %}  protectNamespaces: true
{% endif %}  policies:
{% for namespace in record.namespaces %}    {{ self::quoted(namespace) }}: {{ record.policy }}
{% endfor %}{% else %}witness:
  name: "{{ own.name }}"
  rpcAddress: "{{ own.address() }}"
  grpcPort: {{ own.port }}
  bindOnIP: "{{ own.bind_ip() }}"
  file: witness.db
  # Only these may call the witness, and the members that the quorum adds later.
  members:
{% for place in record.places() %}{% if place.name != own.name %}    - "{{ place.name }}"
{% endif %}{% endfor %}{% endif %}global:
{% if let Some(metrics) = metrics %}  metrics:
    prometheus: {listenAddress: "{{ metrics }}"}
{% endif %}{% if sql.is_some() %}{% if record.authorization %}  authorization:
    authorizer: default
    claimMapper: default
    # Clusters and witnesses need no entry: they are known by their names.
    certificatePermissions:
      operator: ["temporal-system:admin"]
      application:
{% for permission in record.application_permissions() %}        - {{ self::quoted(permission) }}
{% endfor %}{% endif %}{% endif %}  tls:
    frontend:
      server: {certFile: {{ record.path("tls.crt") }}, keyFile: {{ record.path("tls.key") }}, clientCaFiles: [{{ record.path("ca.crt") }}], requireClientAuth: true}
    remoteClusters:
{% for place in record.places() %}{% if place.name != own.name %}{{ record.tls_entry(place) }}{% endif %}{% endfor %}
