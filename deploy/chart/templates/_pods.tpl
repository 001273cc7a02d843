{{/* What every pod has. It passes the PodSecurity level `restricted`. Takes root, component, and optionally user. */}}
{{- define "meridian.pod" -}}
{{- $user := .user | default 999 | int -}}
automountServiceAccountToken: false
# The variables of a Service named `temporal-tls` or `es` would be taken for settings.
enableServiceLinks: false
{{- with .root.Values.server.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: {{ $user }}
  runAsGroup: {{ $user }}
  fsGroup: {{ $user }}
  seccompProfile: {type: RuntimeDefault}
topologySpreadConstraints:
  {{- range .root.Values.topologyKeys | default (list "topology.kubernetes.io/zone" "kubernetes.io/hostname") }}
  - maxSkew: 1
    topologyKey: {{ . | quote }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "meridian.selector" $ | nindent 8 }}
  {{- end }}
{{- end }}

{{- define "meridian.confined" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* The beginning of a container of Meridian's image. */}}
{{- define "meridian.container" -}}
image: {{ printf "%s:%v" .Values.server.image.repository (.Values.server.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.server.image.pullPolicy }}
{{ include "meridian.confined" . }}
{{- end }}

{{/* Where a pod may run, from a section of the values. */}}
{{- define "meridian.placement" -}}
{{- range $key := list "nodeSelector" "tolerations" "affinity" }}
{{- with index $ $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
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
metadata:
  name: {{ include "meridian.name" .root }}-{{ .component }}
  labels: {{- include "meridian.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with (.storage).storageClassName }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources: {requests: {storage: {{ (.storage).size | default .size | quote }}}}
{{- end }}
{{- end }}
