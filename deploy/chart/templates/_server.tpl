{{/* The static configuration of the server. The container's entry point substitutes the values that only the pod knows. */}}
{{- define "meridian.config" -}}
{{- $apart := include "meridian.apart" . }}
{{- $service := .Values.server.frontend.service }}
{{- $config := .Values.server.config }}
{{- $tls := .Values.server.tls }}
{{- $cluster := include "meridian.cluster" . | fromYaml }}
log: {stdout: true, level: {{ $config.logLevel | quote }}}
persistence: {{- include "meridian.persistence" . | nindent 2 }}
global:
  {{- if $apart }}
  membership:
    broadcastAddress: "${TEMPORAL_BROADCAST_ADDRESS}"
    {{- if $tls.internode.secret }}
    gossipKeyFile: /etc/meridian/tls/internode/gossip.key
    {{- end }}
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
    {{- if and $apart $tls.internode.secret }}
    internode:
      server: {{- include "meridian.certificate" "internode" | nindent 8 }}
        clientCaFiles: [/etc/meridian/tls/internode/ca.crt]
        requireClientAuth: true
      client:
        rootCaFiles: [/etc/meridian/tls/internode/ca.crt]
        serverName: {{ required "server.tls.internode.serverName is missing: a name in the certificate of the processes" $tls.internode.serverName | quote }}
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
{{- include "meridian.deployment" . }}
{{- end }}

{{/* A value in which the entry point substitutes nothing. */}}
{{- define "meridian.literal" -}}
{{ toJson . | replace "$" "\\u0024" }}
{{- end }}
