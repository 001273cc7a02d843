{{/*
The names of the secrets for TLS, wherever those come from, as JSON: frontend, internode and gossip. An empty name means no TLS,
or no secret of its own for the gossip key. serverName is the name in the certificate of the processes, and isGenerated says whether the chart
makes that certificate.
*/}}
{{- define "meridian.tls" -}}
{{- $name := include "meridian.name" . }}
{{- $tls := .Values.server.tls }}
{{- $isIssued := ($tls.certManager).enabled }}
{{- $names := dict "frontend" ($tls.frontend.secret | default "") "internode" "" "gossip" "" }}
{{- if and $isIssued (not $names.frontend) }}{{ $_ := set $names "frontend" (print $name "-frontend-tls") }}{{ end }}
{{- if and (include "meridian.apart" .) (not (include "meridian.isWitness" .)) }}
{{- $own := $tls.internode }}
{{- $isSecured := or (and $names.frontend $tls.frontend.requireClientAuth) (.Values.server.config.authorization).authorizer }}
{{- if and $own.generate $own.secret }}
{{- fail "server.tls.internode has both generate and secret: set only one" }}
{{- else if $own.secret }}
{{- $serverName := required "server.tls.internode.serverName is missing: a name in the certificate of the processes" $own.serverName }}
{{- $_ := mergeOverwrite $names (dict "internode" $own.secret "serverName" $serverName "gossip" ($own.gossipSecret | default "")) }}
{{- else if or $own.generate $isIssued (and $isSecured (not $own.allowOpen)) }}
{{- $isGenerated := or $own.generate (not $isIssued) }}
{{- /* The two sources have different secrets, so that neither takes over a secret of the other. */}}
{{- $secret := print $name ($isGenerated | ternary "-internode-generated" "-internode-tls") }}
{{- $gossip := $own.gossipSecret | default (print $name "-gossip") }}
{{- $_ := mergeOverwrite $names (dict "internode" $secret "isGenerated" $isGenerated "serverName" "internode" "gossip" $gossip) }}
{{- end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* A name that the frontend's certificate must have: the host that the peers verify, or else the cluster's name. */}}
{{- define "meridian.serverName" -}}
{{- range .Values.clusters }}
{{- if eq .name $.Values.currentCluster }}{{ include "meridian.host" (.address | default "") | default .name }}{{ end }}
{{- end }}
{{- end }}

{{/* The profile with which `meridian` reaches the frontend from within the frontend's pod. */}}
{{- define "meridian.profile" -}}
[profile.default]
address = "127.0.0.1:{{ .Values.server.frontend.service.port }}"
{{- if (include "meridian.tls" . | fromJson).frontend }}

[profile.default.tls]
server_name = {{ include "meridian.serverName" . | quote }}
server_ca_cert_path = "/etc/meridian/tls/frontend/ca.crt"
client_cert_path = "/etc/meridian/tls/frontend/tls.crt"
client_key_path = "/etc/meridian/tls/frontend/tls.key"
{{- end }}
{{- end }}

{{/* A Certificate of cert-manager. Takes root, name (also that of its secret) and spec. */}}
{{- define "meridian.issued" -}}
{{- $spec := dict "secretName" .name "privateKey" (dict "algorithm" "ECDSA" "size" 256 "encoding" "PKCS8") }}
{{- range $key, $value := pick .root.Values.server.tls.certManager "duration" "renewBefore" }}
{{- if and $value (not $.spec.isCA) }}{{ $_ := set $spec $key $value }}{{ end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "meridian.metadata" (dict "root" .root "component" "tls" "name" .name) }}
spec: {{- mergeOverwrite $spec .spec | toYaml | nindent 2 }}
{{- end }}
