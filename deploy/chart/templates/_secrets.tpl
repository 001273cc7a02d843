{{- define "meridian.certificate" -}}
certFile: /etc/meridian/tls/{{ . }}/tls.crt
keyFile: /etc/meridian/tls/{{ . }}/tls.key
{{- end }}

{{/* The keys of `global.tls` for clients and for the other installations. */}}
{{- define "meridian.publicTls" -}}
{{- if (include "meridian.tls" . | fromJson).frontend -}}
frontend:
  server: {{- include "meridian.certificate" "frontend" | nindent 4 }}
    clientCaFiles: [/etc/meridian/tls/frontend/ca.crt]
    requireClientAuth: {{ .Values.server.tls.frontend.requireClientAuth }}
remoteClusters:
  {{- range include "meridian.others" . | fromJsonArray }}
  {{ .address | quote }}:
    server: {{- include "meridian.certificate" "frontend" | nindent 6 }}
    client: {rootCaFiles: [/etc/meridian/tls/frontend/ca.crt]}
  {{- end }}
{{- end }}
{{- end }}

{{/* The keys of `global.tls` for the Temporal cluster of a migration. */}}
{{- define "meridian.temporalTls" -}}
{{- with (.Values.server.config.temporal).tls -}}
{{- $client := pick . "serverName" }}
{{- if .caSecret }}{{ $_ := set $client "rootCaFiles" (list "/etc/meridian/tls/temporal-ca/ca.crt") }}{{ end -}}
remoteClusters:
  {{ $.Values.server.config.temporal.address | quote }}:
    client: {{ set $client "forceTLS" true | toJson }}
    {{- if .secret }}
    server: {{- include "meridian.certificate" "temporal" | nindent 6 }}
    {{- end }}
{{- end }}
{{- end }}

{{- define "meridian.clusterTokens" -}}
{{- if (.Values.server.config.clusterTokens).existingSecret -}}
clusterTokens:
  {{- range include "meridian.others" . | fromJsonArray }}
  {{ .name | quote }}: {{ print "/etc/meridian/tokens/" .name | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The secrets that a server reads as files: a map from folders below /etc/meridian to sources of volumes, as JSON. */}}
{{- define "meridian.secrets" -}}
{{- $server := .Values.server }}
{{- $all := dict }}
{{- range $use, $secret := pick (include "meridian.tls" . | fromJson) "frontend" "internode" "gossip" }}
{{- with $secret }}{{ $_ := set $all (print "tls/" $use) (dict "secretName" .) }}{{ end }}
{{- end }}
{{- with ($server.config.clusterTokens).existingSecret }}{{ $_ := set $all "tokens" (dict "secretName" .) }}{{ end }}
{{- with $server.config.temporal }}
{{- with (.tls).secret }}{{ $_ := set $all "tls/temporal" (dict "secretName" .) }}{{ end }}
{{- with (.tls).caSecret }}{{ $_ := set $all "tls/temporal-ca" (dict "secretName" .) }}{{ end }}
{{- with .apiKeySecret }}
{{- $_ := set $all "temporal" (dict "secretName" .name "items" (list (dict "key" .key "path" "api-key"))) }}
{{- end }}
{{- end }}
{{- range $index, $receiver := $server.config.notifications }}
{{- with .signingSecret }}
{{- $_ := set $all (print "notifications/" $index) (dict "secretName" .name "items" (list (dict "key" .key "path" "secret"))) }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "meridian.secretMounts" -}}
{{- range $folder, $_ := . }}
- {name: {{ replace "/" "-" $folder }}, mountPath: /etc/meridian/{{ $folder }}}
{{- end }}
{{- end }}

{{- define "meridian.secretVolumes" -}}
{{- range $folder, $source := . }}
- {name: {{ replace "/" "-" $folder }}, secret: {{ toJson $source }}}
{{- end }}
{{- end }}
