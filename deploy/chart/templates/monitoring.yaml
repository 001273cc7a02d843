{{- if not (include "meridian.isWitness" .) }}
{{- $metrics := .Values.server.metrics }}
{{- if $metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "meridian.name" . }}
  labels: {{- include "meridian.labels" (dict "root" . "component" "monitoring") | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meridian
      app.kubernetes.io/instance: {{ .Release.Name }}
  podMetricsEndpoints: [{port: metrics, interval: {{ $metrics.podMonitor.interval }}}]
{{- end }}
{{- if $metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "meridian.name" . }}
  labels: {{- include "meridian.labels" (dict "root" . "component" "monitoring") | nindent 4 }}
spec: {{- .Files.Get "alerts.yaml" | nindent 2 }}
{{- end }}
{{- end }}
