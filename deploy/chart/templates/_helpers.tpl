{{- define "meridian.name" -}}
{{- if contains "meridian" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-meridian{{ end }}
{{- end }}

{{- define "meridian.selector" -}}
app.kubernetes.io/name: meridian
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "meridian.labels" -}}
{{ include "meridian.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ .root.Chart.Name }}-{{ .root.Chart.Version }}
{{- end }}

{{/* The address of this installation's frontend within the Kubernetes cluster. */}}
{{- define "meridian.frontend" -}}
{{ include "meridian.name" . }}-frontend.{{ .Release.Namespace }}.svc:{{ .Values.server.frontend.service.port }}
{{- end }}

{{/* The entry of `clusters` that is this installation, with its initial failover version. */}}
{{- define "meridian.cluster" -}}
{{- $names := dict }}
{{- $found := dict }}
{{- range $index, $cluster := .Values.clusters }}
{{- if hasKey $names $cluster.name }}{{ fail (printf "clusters: %s is there twice" $cluster.name) }}{{ end }}
{{- $_ := set $names $cluster.name true }}
{{- if eq $cluster.name $.Values.currentCluster }}
{{- $found = dict "name" $cluster.name "address" ($cluster.address | default (include "meridian.frontend" $)) "version" (add1 $index) }}
{{- end }}
{{- end }}
{{- if not $found }}{{ fail (printf "currentCluster: %s is not in clusters" .Values.currentCluster) }}{{ end }}
{{- toYaml $found }}
{{- end }}

{{/* The environment variables for the container's entry point. */}}
{{- define "meridian.databaseEnv" -}}
{{- $sql := .Values.server.config.persistence.default.sql }}
{{- $kind := ternary "MYSQL" "POSTGRES" (eq $sql.driver "mysql8") }}
- {name: DB, value: {{ $sql.driver | quote }}}
- {name: DB_PORT, value: {{ $sql.port | quote }}}
- {name: DBNAME, value: {{ $sql.database | quote }}}
- {name: {{ $kind }}_SEEDS, value: {{ required "server.config.persistence.default.sql.host is missing: the host of the database" $sql.host | quote }}}
- {name: {{ $kind }}_USER, value: {{ $sql.user | quote }}}
{{- if $sql.existingSecret }}
- name: {{ $kind }}_PWD
  valueFrom: {secretKeyRef: {name: {{ $sql.existingSecret | quote }}, key: password}}
{{- end }}
{{- range $key, $name := dict "enabled" "SQL_TLS_ENABLED" "enableHostVerification" "SQL_HOST_VERIFICATION" "caFile" "SQL_CA" "certFile" "SQL_CERT" "keyFile" "SQL_CERT_KEY" }}
{{- if hasKey $sql.tls $key }}
- {name: {{ $name }}, value: {{ index $sql.tls $key | toString | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{- define "meridian.certificate" -}}
certFile: /etc/meridian/tls/{{ . }}/tls.crt
keyFile: /etc/meridian/tls/{{ . }}/tls.key
{{- end }}
