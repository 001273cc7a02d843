{{/*
The static configuration of the server. The container's entry point substitutes the values that only the pod knows.
A `$` that `meridian.literal` has escaped passes through the merge as a character for private use, and is then escaped again.
*/}}
{{- define "meridian.config" -}}
{{- $config := include "meridian.ownConfig" . | replace "\\u0024" "\\uE000" | fromYaml }}
{{- with $config.Error }}{{ fail (print "the values give no valid configuration: " .) }}{{ end }}
{{- $_ := mergeOverwrite $config (deepCopy (.Values.server.config.additional | default dict)) }}
{{- include "meridian.lines" $config | trim | replace "\uE000" "\\u0024" }}
{{- end }}

{{/* A map as YAML in the form that the entry point needs: each setting on one line, and each string in double quotes. */}}
{{- define "meridian.lines" -}}
{{- range $key, $value := . }}
{{- if and (kindIs "map" $value) $value }}
{{ toYaml $key }}: {{- include "meridian.lines" $value | trim | nindent 2 }}
{{- else if not (kindIs "invalid" $value) }}
{{ toYaml $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The dynamic configuration that the chart adds, as JSON. The server ignores the case of the keys. */}}
{{- define "meridian.dynamicDefaults" -}}
{{- $defaults := dict }}
{{- $given := keys (.Values.server.dynamicConfig | default dict) | join " " | lower | splitList " " }}
{{- /* Without a limit, the clients of a proxy stay with the distant cluster after an outage. */}}
{{- if and (.Values.proxy).enabled (not (has "frontend.keepalivemaxconnectionage" $given)) }}
{{- $_ := set $defaults "frontend.keepAliveMaxConnectionAge" (list (dict "value" "5m")) }}
{{- end }}
{{- toJson $defaults }}
{{- end }}

{{/* The static configuration without `server.config.additional`. */}}
{{- define "meridian.ownConfig" -}}
{{- $apart := include "meridian.apart" . }}
{{- $service := .Values.server.frontend.service }}
{{- $config := .Values.server.config }}
{{- $tls := include "meridian.tls" . | fromJson }}
{{- $cluster := include "meridian.cluster" . | fromYaml }}
log: {stdout: true, level: {{ $config.logLevel | quote }}}
persistence: {{- include "meridian.persistence" . | nindent 2 }}
global:
  {{- if $apart }}
  membership:
    broadcastAddress: "${TEMPORAL_BROADCAST_ADDRESS}"
    {{- if $tls.internode }}
    gossipKeyFile: /etc/meridian/tls/{{ if $tls.gossip }}gossip{{ else }}internode{{ end }}/gossip.key
    {{- end }}
  {{- end }}
  {{- if and $apart .Values.server.tls.internode.allowOpen }}
  allowOpenInternode: true
  {{- end }}
  metrics: {prometheus: {listenAddress: "0.0.0.0:9090"}}
  {{- with $config.authorization }}
  authorization: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $config.audit }}
  audit: {{ include "meridian.literal" . }}
  {{- end }}
  {{- with $config.notifications }}
  notifications:
    {{- range $index, $receiver := . }}
    {{- $entry := pick . "url" "command" }}
    {{- if .signingSecret }}{{ $_ := set $entry "secretFile" (printf "/etc/meridian/notifications/%d/secret" $index) }}{{ end }}
    {{- if .urlSecret }}
    {{- /* The server refuses the default, so an empty secret does not go unnoticed. */}}
    - {{ set $entry "url" (printf "${MERIDIAN_NOTIFICATION_URL_%d:-empty}" $index) | toJson }}
    {{- else }}
    - {{ include "meridian.literal" $entry }}
    {{- end }}
    {{- end }}
  {{- end }}
  {{- include "meridian.clusterTokens" . | nindent 2 }}
  {{- if ($config.temporal).apiKeySecret }}
  temporalAPIKeys:
    {{ $config.temporal.address | quote }}: /etc/meridian/temporal/api-key
  {{- end }}
  tls:
    {{- if $tls.internode }}
    internode:
      server: {{- include "meridian.certificate" "internode" | nindent 8 }}
        clientCaFiles: [/etc/meridian/tls/internode/ca.crt]
        requireClientAuth: true
      client:
        rootCaFiles: [/etc/meridian/tls/internode/ca.crt]
        serverName: {{ $tls.serverName | quote }}
    {{- end }}
    {{- with mergeOverwrite (include "meridian.publicTls" . | fromYaml) (include "meridian.temporalTls" . | fromYaml) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
services:
  frontend: {rpc: {grpcPort: {{ $service.port }}, {{ if $apart }}membershipPort: 6933, {{ end }}httpPort: {{ $service.httpPort }}, bindOnIP: 0.0.0.0}}
  {{- if $apart }}
  internal-frontend: {rpc: {grpcPort: 7236, bindOnIP: 0.0.0.0}}
  history: {rpc: {grpcPort: 7234, membershipPort: 6934, httpPort: 7244, bindOnIP: 0.0.0.0}}
  matching: {rpc: {grpcPort: 7235, membershipPort: 6935, httpPort: 7245, bindOnIP: 0.0.0.0}}
  worker: {rpc: {grpcPort: 7239, membershipPort: 6939, httpPort: 7249, bindOnIP: 0.0.0.0}}
  {{- end }}
clusterMetadata:
  enableGlobalNamespace: true
  failoverVersionIncrement: 100
  masterClusterName: {{ $cluster.name | quote }}
  currentClusterName: {{ $cluster.name | quote }}
  clusterInformation:
    {{ $cluster.name | quote }}: {enabled: true, initialFailoverVersion: {{ $cluster.version }}, rpcAddress: {{ $cluster.address | quote }}}
dcRedirectionPolicy: {policy: {{ $config.dcRedirectionPolicy | quote }}}
dynamicConfigClient: {filepath: /etc/meridian/chart/dynamic.yaml}
{{- range $key, $value := pick .Values.server "archival" "namespaceDefaults" }}
{{- with $value }}
{{ $key }}: {{ include "meridian.literal" . }}
{{- end }}
{{- end }}
{{- include "meridian.deployment" . }}
{{- end }}

{{/* A value in which the entry point substitutes nothing. */}}
{{- define "meridian.literal" -}}
{{ toJson . | replace "$" "\\u0024" }}
{{- end }}
