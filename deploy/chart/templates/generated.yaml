{{- /* Secrets that only this installation's processes use. An upgrade keeps their contents, because old and new pods run together. */}}
{{- $tls := include "meridian.tls" . | fromJson }}
{{- $own := .Values.server.tls.internode }}
{{- if and $tls.internode $own.generate }}
---
apiVersion: v1
kind: Secret
{{ include "meridian.metadata" (dict "root" . "component" "tls" "name" $tls.internode) }}
type: kubernetes.io/tls
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace $tls.internode).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $authority := genCA "internode CA" 3650 }}
  {{- $certificate := genSignedCert $tls.serverName nil (list $tls.serverName) 3650 $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
{{- if and $tls.gossip (not $own.gossipSecret) }}
---
apiVersion: v1
kind: Secret
{{ include "meridian.metadata" (dict "root" . "component" "tls" "name" $tls.gossip) }}
data: {{ (lookup "v1" "Secret" .Release.Namespace $tls.gossip).data | default (dict "gossip.key" (randAlphaNum 64 | b64enc)) | toJson }}
{{- end }}
