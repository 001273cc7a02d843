{{/* What the names of all objects begin with. */}}
{{- define "meridian.name" -}}
{{- $chart := .Values.nameOverride | default "meridian" }}
{{- .Values.fullnameOverride | default (contains $chart .Release.Name | ternary .Release.Name (print .Release.Name "-" $chart)) }}
{{- end }}

{{- define "meridian.selector" -}}
app.kubernetes.io/name: meridian
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* Takes root, component, and optionally labels. No value replaces a label of the selector. */}}
{{- define "meridian.labels" -}}
{{- $chart := .root.Chart }}
{{- $usual := dict "app.kubernetes.io/version" $chart.AppVersion "app.kubernetes.io/managed-by" .root.Release.Service "helm.sh/chart" (print $chart.Name "-" $chart.Version) }}
{{- merge (include "meridian.selector" . | fromYaml) (.labels | default dict) $usual (.root.Values.additionalLabels | default dict) | toYaml }}
{{- end }}

{{/* The metadata of an object. Takes root, component, and optionally labels, annotations, and a name other than the component's. */}}
{{- define "meridian.metadata" -}}
metadata:
  name: {{ .name | default (print (include "meridian.name" .root) "-" .component) | quote }}
  labels: {{- include "meridian.labels" . | nindent 4 }}
  {{- with merge (dict) (.annotations | default dict) (.root.Values.additionalAnnotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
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
{{- $versions := dict }}
{{- $found := dict }}
{{- range $index, $member := concat .Values.clusters (.Values.witnesses | default list) }}
{{- if hasKey $names .name }}
{{- fail (printf "%s: %s is there twice" (lt $index (len $.Values.clusters) | ternary "clusters" "clusters and witnesses") .name) }}
{{- end }}
{{- $_ := set $names .name true }}
{{- $version := .initialFailoverVersion | default (add1 $index) | int }}
{{- if lt $index (len $.Values.clusters) }}
{{- with get $versions (toString $version) }}
{{- fail (printf "clusters: %s and %s both have the initial failover version %d" . $member.name $version) }}
{{- end }}
{{- $_ := set $versions (toString $version) .name }}
{{- end }}
{{- if eq .name $.Values.currentCluster }}
{{- $found = dict "name" .name "address" (.address | default (include "meridian.frontend" $)) "version" $version }}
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

{{/* The host of an address. */}}
{{- define "meridian.host" -}}
{{ regexReplaceAll ":[0-9]+$" . "" | trimAll "[]" }}
{{- end }}
