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

{{/* Not empty if each service has processes of its own. */}}
{{- define "meridian.apart" -}}
{{- if ne (.Values.server.layout | default "") "single-process" }}yes{{ end }}
{{- end }}

{{/* The component that clients call. */}}
{{- define "meridian.front" -}}
{{- if include "meridian.apart" . }}frontend{{ else }}server{{ end }}
{{- end }}

{{/* The address of this installation's frontend within the Kubernetes cluster. */}}
{{- define "meridian.frontend" -}}
{{ include "meridian.name" . }}-frontend.{{ .Release.Namespace }}.svc:{{ .Values.server.frontend.service.port }}
{{- end }}

{{/* The entry of `clusters` or `witnesses` that is this installation. A cluster's has its initial failover version. */}}
{{- define "meridian.cluster" -}}
{{- $names := dict }}
{{- $found := dict }}
{{- range $index, $member := concat .Values.clusters (.Values.witnesses | default list) }}
{{- if hasKey $names .name }}
{{- fail (printf "%s: %s is there twice" (lt $index (len $.Values.clusters) | ternary "clusters" "clusters and witnesses") .name) }}
{{- end }}
{{- $_ := set $names .name true }}
{{- if eq .name $.Values.currentCluster }}
{{- $found = dict "name" .name "address" (.address | default (include "meridian.frontend" $)) "version" (add1 $index) }}
{{- end }}
{{- end }}
{{- if not $found }}{{ fail (printf "currentCluster: %s is not in clusters or witnesses" .Values.currentCluster) }}{{ end }}
{{- toYaml $found }}
{{- end }}

{{/* Not empty if this installation is a witness. */}}
{{- define "meridian.isWitness" -}}
{{- range .Values.witnesses }}{{ if eq .name $.Values.currentCluster }}yes{{ end }}{{ end }}
{{- end }}

{{/* The other installations, as JSON. */}}
{{- define "meridian.others" -}}
{{- $others := list }}
{{- range concat .Values.clusters (.Values.witnesses | default list) }}
{{- if ne .name $.Values.currentCluster }}{{ $others = append $others . }}{{ end }}
{{- end }}
{{- toJson $others }}
{{- end }}
