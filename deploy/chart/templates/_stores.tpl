{{/* The kind of the default store, as the container's entry point calls it. */}}
{{- define "meridian.driver" -}}
{{- $default := .Values.server.config.persistence.default }}
{{- if eq ($default.driver | default "sql") "sql" }}{{ $default.sql.driver }}{{ else }}cassandra{{ end }}
{{- end }}

{{/* The host of the visibility store, if that is separate. */}}
{{- define "meridian.searchHost" -}}
{{ ((.Values.server.config.persistence.visibility).elasticsearch).host | default "" }}
{{- end }}

{{/* Environment variables from a map of their names and values. An absent value makes no variable. */}}
{{- define "meridian.variables" -}}
{{- range $name, $value := . }}
{{- if not (or (kindIs "invalid" $value) (eq (toString $value) "")) }}
- {name: {{ $name }}, value: {{ $value | toString | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The variable with the password of a store. Takes name and store. */}}
{{- define "meridian.password" -}}
{{- with .store.existingSecret }}
- name: {{ $.name }}
  valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: {{ $.store.secretKey | default "password" | quote }}}}
{{- end }}
{{- end }}

{{/* The stores, for the container's entry point. */}}
{{- define "meridian.storesEnv" -}}
{{- $persistence := .Values.server.config.persistence }}
{{- $driver := include "meridian.driver" . -}}
- {name: DB, value: {{ $driver }}}
{{- if eq $driver "cassandra" }}
{{- $store := $persistence.default.cassandra | default dict }}
{{- $tls := $store.tls | default dict }}
{{- $_ := required "server.config.persistence.visibility.elasticsearch.host is missing: Cassandra needs a visibility store" (include "meridian.searchHost" .) }}
{{- include "meridian.variables" (dict
  "CASSANDRA_SEEDS" (join "," $store.hosts | required "server.config.persistence.default.cassandra.hosts is missing: some nodes of Cassandra")
  "CASSANDRA_PORT" $store.port
  "KEYSPACE" $store.keyspace
  "MERIDIAN_CASSANDRA_DATACENTER" $store.datacenter
  "MERIDIAN_CASSANDRA_ALLOW_PERIODIC_COMMIT_LOG" $store.allowPeriodicCommitLog
  "CASSANDRA_REPLICATION_FACTOR" ($store.replicationFactor | default 3)
  "CASSANDRA_USER" $store.user
  "CASSANDRA_TLS_ENABLED" $tls.enabled
  "CASSANDRA_HOST_VERIFICATION" $tls.enableHostVerification
  "CASSANDRA_CA" $tls.caFile
  "CASSANDRA_CERT" $tls.certFile
  "CASSANDRA_CERT_KEY" $tls.keyFile) }}
{{- include "meridian.password" (dict "name" "CASSANDRA_PASSWORD" "store" $store) }}
{{- else if eq $driver "sqlite" }}
{{- if include "meridian.apart" . }}{{ fail "SQLite needs server.layout: single-process" }}{{ end }}
{{- else }}
{{- $store := $persistence.default.sql }}
{{- $tls := $store.tls | default dict }}
{{- $kind := ternary "MYSQL" "POSTGRES" (eq $driver "mysql8") }}
{{- include "meridian.variables" (dict
  (print $kind "_SEEDS") (required "server.config.persistence.default.sql.host is missing: the host of the database" $store.host)
  (print $kind "_USER") $store.user
  "DB_PORT" $store.port
  "DBNAME" $store.database
  "SQL_TLS_ENABLED" $tls.enabled
  "SQL_HOST_VERIFICATION" $tls.enableHostVerification
  "SQL_CA" $tls.caFile
  "SQL_CERT" $tls.certFile
  "SQL_CERT_KEY" $tls.keyFile) }}
{{- include "meridian.password" (dict "name" (print $kind "_PWD") "store" $store) }}
{{- end }}
{{- if include "meridian.searchHost" . }}
{{- $store := $persistence.visibility.elasticsearch }}
{{- include "meridian.variables" (dict
  "ENABLE_ES" true
  "ES_SEEDS" $store.host
  "ES_PORT" $store.port
  "ES_SCHEME" ($store.scheme | default "https")
  "ES_VIS_INDEX" $store.index
  "ES_SEC_VIS_INDEX" $store.secondaryIndex
  "ES_USER" $store.user
  "MERIDIAN_ES_CA" $store.caFile) }}
{{- include "meridian.password" (dict "name" "ES_PWD" "store" $store) }}
{{- end }}
{{- end }}

{{/* The section `persistence` of the server. The entry point leaves out a line whose variable is not set. */}}
{{- define "meridian.persistence" -}}
{{- $config := .Values.server.config }}
{{- $driver := include "meridian.driver" . }}
{{- $indices := dict -}}
defaultStore: default
numHistoryShards: {{ $config.numHistoryShards }}
{{- if include "meridian.searchHost" . }}
{{- $_ := set $indices "search" "ES_VIS_INDEX" }}
visibilityStore: search
{{- if $config.persistence.visibility.elasticsearch.secondaryIndex }}
{{- $_ := set $indices "second" "ES_SEC_VIS_INDEX" }}
secondaryVisibilityStore: second
{{- end }}
{{- end }}
datastores:
  default:
    {{- if eq $driver "cassandra" }}
    cassandra:
      hosts: "${CASSANDRA_SEEDS}"
      port: {{ $config.persistence.default.cassandra.port | default 9042 }}
      keyspace: "${KEYSPACE:-temporal}"
      datacenter: "${MERIDIAN_CASSANDRA_DATACENTER}"
      {{- if $config.persistence.default.cassandra.allowPeriodicCommitLog }}
      allowPeriodicCommitLog: true
      {{- end }}
      user: "${CASSANDRA_USER}"
      password: "${CASSANDRA_PASSWORD}"
      {{- with $config.persistence.default.cassandra.tls }}
      tls: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- else if eq $driver "sqlite" }}
    sql: {pluginName: sqlite, databaseName: /var/lib/meridian/cluster.db}
    {{- else }}
    {{- $sql := $config.persistence.default.sql }}
    sql:
      pluginName: {{ $driver }}
      databaseName: {{ $sql.database | quote }}
      connectAddr: "${DB_ADDRESS}"
      user: {{ $sql.user | quote }}
      {{- if $sql.passwordCommand }}
      {{- if $sql.existingSecret }}{{ fail "server.config.persistence.default.sql has both passwordCommand and existingSecret: set only one" }}{{ end }}
      passwordCommand: {{ include "meridian.literal" $sql.passwordCommand }}
      {{- else }}
      password: "${DB_PASSWORD}"
      {{- end }}
      maxConns: {{ $sql.maxConns }}
      maxConnLifetime: {{ $sql.maxConnLifetime | quote }}
      {{- with $sql.tls }}
      tls: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
  {{- range $name, $variable := $indices }}
  {{ $name }}:
    elasticsearch:
      url: {scheme: "${ES_SCHEME}", host: "${ES_ADDRESS}"}
      indices: {visibility: "{{ printf "${%s}" $variable }}"}
      username: "${ES_USER}"
      password: "${ES_PWD}"
      {{- if ne ($config.persistence.visibility.elasticsearch.scheme | default "https") "http" }}
      tls: {enabled: true, enableHostVerification: true, caFile: "${MERIDIAN_ES_CA}"}
      {{- end }}
  {{- end }}
{{- end }}
