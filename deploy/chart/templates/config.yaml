{{- if not (include "meridian.isWitness" .) }}
apiVersion: v1
kind: ConfigMap
{{ include "meridian.metadata" (dict "root" . "component" "config") }}
data:
  dynamic.yaml: |
    {{- merge (include "meridian.dynamicDefaults" . | fromJson) (.Values.server.dynamicConfig | default dict) | toYaml | nindent 4 }}
  {{- with .Values.policies }}
  policies.yaml: {{ toJson (dict "policies" .) | quote }}
  {{- end }}
  temporal.toml: |
    {{- include "meridian.profile" . | nindent 4 }}
  template.yaml: |
    {{- include "meridian.config" . | nindent 4 }}
{{- end }}
