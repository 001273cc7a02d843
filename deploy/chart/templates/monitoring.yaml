{{- $metrics := .Values.server.metrics }}
{{- $name := include "meridian.name" . }}
{{- /* All places share their values, and the small Kubernetes cluster of a witness may lack the Prometheus operator. */}}
{{- $lacksOperator := and (include "meridian.isWitness" .) (lookup "v1" "ConfigMap" .Release.Namespace "") (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}
{{- if and $metrics.podMonitor.enabled (not $lacksOperator) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "meridian.metadata" (dict "root" . "component" "monitoring" "name" $name "labels" $metrics.podMonitor.additionalLabels) }}
spec:
  {{- if not (contains "meridian" $name) }}
  # The alerts expect `meridian` in the name of the job.
  jobLabel: app.kubernetes.io/name
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: meridian
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ $metrics.podMonitor.interval }}
      # Otherwise the operator's label `namespace`, which is that of Kubernetes, replaces Meridian's.
      honorLabels: true
      {{- range $key, $value := pick $metrics.podMonitor "scrapeTimeout" "relabelings" "metricRelabelings" }}
      {{- with $value }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
{{- end }}
{{- if and $metrics.prometheusRule.enabled (not $lacksOperator) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "meridian.metadata" (dict "root" . "component" "monitoring" "name" $name "labels" $metrics.prometheusRule.additionalLabels) }}
spec: {{- .Files.Get "alerts.yaml" | nindent 2 }}
{{- end }}
