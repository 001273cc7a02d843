{{/* The templates of this file take root, component, and own: the section of the values for that component. */}}

{{/* The metadata of a Deployment or a Job. Optionally takes annotations. */}}
{{- define "meridian.workload" -}}
{{- $annotations := merge (dict) (.annotations | default dict) (.own.deploymentAnnotations | default dict) }}
{{- include "meridian.metadata" (dict "root" .root "component" .component "labels" .own.deploymentLabels "annotations" $annotations) }}
{{- end }}

{{/* The metadata of a pod. Optionally takes podAnnotations. */}}
{{- define "meridian.podMetadata" -}}
metadata:
  labels: {{- include "meridian.labels" (dict "root" .root "component" .component "labels" .own.podLabels) | nindent 4 }}
  {{- with merge (dict) (.own.podAnnotations | default dict) (.podAnnotations | default dict) (.root.Values.additionalAnnotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* The annotations of a pod that has metrics and a configuration, as JSON. Takes root and config. */}}
{{- define "meridian.processAnnotations" -}}
{{- $annotations := dict "checksum/config" (sha256sum .config) }}
{{- if .root.Values.server.metrics.annotations.enabled }}
{{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090") }}
{{- end }}
{{- toJson $annotations }}
{{- end }}

{{/* A security context: a list of the chart's own and of changes to that. A change to null removes the key. */}}
{{- define "meridian.securityContext" -}}
{{- $context := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $context $key }}{{ else }}{{ $_ := set $context $key $value }}{{ end }}
{{- end -}}
securityContext: {{ toJson $context }}
{{- end }}

{{/* What every pod has. It passes the PodSecurity level `restricted`. Optionally takes user and serviceAccount. */}}
{{- define "meridian.pod" -}}
{{- $user := .user | default 999 | int }}
{{- $account := .own.serviceAccountName | default .serviceAccount }}
{{- $context := dict "runAsNonRoot" true "runAsUser" $user "runAsGroup" $user "fsGroup" $user "seccompProfile" (dict "type" "RuntimeDefault") -}}
automountServiceAccountToken: {{ and $account (.root.Values.serviceAccount).automountToken | empty | not }}
{{- with $account }}
serviceAccountName: {{ . | quote }}
{{- end }}
# The variables of a Service named `temporal-tls` or `es` would be taken for settings.
enableServiceLinks: false
{{- with .root.Values.server.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{ include "meridian.securityContext" (list $context .own.securityContext) }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" "topologySpreadConstraints" }}
{{- with index $.own $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- if not .own.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range .root.Values.topologyKeys | default (list "topology.kubernetes.io/zone" "kubernetes.io/hostname") }}
  - maxSkew: 1
    topologyKey: {{ . | quote }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "meridian.selector" $ | nindent 8 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* What every container of the chart has. Optionally takes isWritable. */}}
{{- define "meridian.container" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" (not .isWritable) "capabilities" (dict "drop" (list "ALL")) }}
{{- include "meridian.securityContext" (list $context .own.containerSecurityContext) }}
resources: {{ .own.resources | default dict | toJson }}
{{- with compact (list .envSecret .own.additionalEnvSecretName) }}
envFrom:
  {{- range . }}
  - secretRef: {name: {{ . | quote }}}
  {{- end }}
{{- end }}
{{- end }}

{{/* Meridian's image. Takes the root. */}}
{{- define "meridian.image" -}}
image: {{ printf "%s:%v" .Values.server.image.repository (.Values.server.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.server.image.pullPolicy }}
{{- end }}

{{/* The entries of a list that may be absent, to continue another list. */}}
{{- define "meridian.entries" -}}
{{- with . }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* The service account of the servers and of a witness, if the values give one. Takes the root. */}}
{{- define "meridian.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (.create | default false | ternary (include "meridian.name" $) "") }}{{ end }}
{{- end }}

{{/* The disruption budget of a component. Takes root, component and budget. */}}
{{- define "meridian.budget" -}}
{{- with .budget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "meridian.metadata" $ }}
spec:
  {{- /* Helm merges the default into the values, and Kubernetes accepts only one of the two keys. */}}
  {{- hasKey . "minAvailable" | ternary (omit . "maxUnavailable") . | toYaml | nindent 2 }}
  selector:
    matchLabels: {{- include "meridian.selector" $ | nindent 6 }}
{{- end }}
{{- end }}

{{/* The volume `data` of a pod. Takes root, component and storage. */}}
{{- define "meridian.dataVolume" -}}
{{- $claim := (.storage).existingClaim | default (printf "%s-%s" (include "meridian.name" .root) .component) -}}
- {name: data, persistentVolumeClaim: {claimName: {{ $claim | quote }}}}
{{- end }}

{{/* The claim of that volume. Takes the same, and the default size. */}}
{{- define "meridian.claim" -}}
{{- if not (.storage).existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "meridian.metadata" (dict "root" .root "component" .component "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with (.storage).storageClassName }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources: {requests: {storage: {{ (.storage).size | default .size | quote }}}}
{{- end }}
{{- end }}
