{{/* Not empty if the installations form a quorum. Refuses values with which they cannot. */}}
{{- define "meridian.hasQuorum" -}}
{{- if or .Values.witnesses .Values.policies }}
{{- $clusters := list }}
{{- range .Values.clusters }}{{ $clusters = append $clusters .name }}{{ end }}
{{- if or (lt (len $clusters) 2) (lt (len (concat $clusters (.Values.witnesses | default list))) 3) }}
{{- fail "witnesses and policies need a quorum: three clusters, or two and a witness" }}
{{- end }}
{{- range $namespace, $policy := .Values.policies }}
{{- range .order }}
{{- if not (has . $clusters) }}{{ fail (printf "policies.%s.order: %s is not in clusters" $namespace .) }}{{ end }}
{{- end }}
{{- if and (ne (.durability | default "local") "local") (ne .mode "automatic") }}
{{- fail (printf "policies.%s.durability: %s needs mode automatic" $namespace .durability) }}
{{- end }}
{{- end -}}
yes
{{- end }}
{{- end }}

{{/* The section with which the servers connect, form the quorum and apply the policies. A change of those restarts nothing. */}}
{{- define "meridian.deployment" -}}
{{- $hasPeers := or (include "meridian.hasQuorum" .) (gt (len .Values.clusters) 1) }}
{{- if and .Values.connect.enabled $hasPeers }}
{{- $clusters := list }}
{{- range .Values.clusters }}
{{- $own := eq .name $.Values.currentCluster | ternary (include "meridian.frontend" $) "" }}
{{- $address := required (printf "clusters: %s has no address" .name) (.address | default $own) }}
{{- $clusters = append $clusters (dict "name" .name "address" $address) }}
{{- end }}
deployment:
  clusters: {{ include "meridian.literal" $clusters }}
  witnesses: {{ include "meridian.literal" (.Values.witnesses | default list) }}
  retention: {{ .Values.connect.retention | default "72h" | quote }}
  {{- if .Values.policies }}
  policyFile: /etc/meridian/chart/policies.yaml
  {{- end }}
{{- end }}
{{- end }}
