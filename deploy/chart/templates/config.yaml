{{- if not (include "meridian.isWitness" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "meridian.name" . }}-config
  labels: {{- include "meridian.labels" (dict "root" . "component" "config") | nindent 4 }}
data:
  dynamic.yaml: |
    {{- toYaml .Values.server.dynamicConfig | nindent 4 }}
  {{- with .Values.policies }}
  policies.yaml: {{ toJson (dict "policies" .) | quote }}
  {{- end }}
  template.yaml: |
    {{- include "meridian.config" . | trim | nindent 4 }}
{{- end }}
