{{- /* Secrets that only this installation's processes use. An upgrade keeps their contents, because old and new pods run together. */}}
{{- $tls := include "meridian.tls" . | fromJson }}
{{- $own := .Values.server.tls.internode }}
{{- $hasGossipKey := and $tls.gossip (not $own.gossipSecret) }}
{{- /* `helm template` cannot read what is installed, so it would generate other contents each time. */}}
{{- if and (or $tls.isGenerated $hasGossipKey) (not $own.generate) (not (lookup "v1" "ConfigMap" .Release.Namespace "")) }}
{{- if $tls.isGenerated }}
{{- fail "the internal ports need a certificate, and without access to Kubernetes the chart cannot keep one that it generates: set server.tls.internode.secret or server.tls.certManager, or accept open internal ports with server.tls.internode.allowOpen=true" }}
{{- end }}
{{- fail "server.tls.internode.gossipSecret is missing: without access to Kubernetes, the chart would generate another gossip key each time" }}
{{- end }}
{{- if $tls.isGenerated }}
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
{{- if $hasGossipKey }}
---
apiVersion: v1
kind: Secret
{{ include "meridian.metadata" (dict "root" . "component" "tls" "name" $tls.gossip) }}
data: {{ (lookup "v1" "Secret" .Release.Namespace $tls.gossip).data | default (dict "gossip.key" (randAlphaNum 64 | b64enc)) | toJson }}
{{- end }}
