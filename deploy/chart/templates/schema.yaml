{{- /* The server prepares a file of SQLite itself. */}}
{{- if and .Values.schema.enabled (not (include "meridian.isWitness" .)) (or (ne (include "meridian.driver" .) "sqlite") (include "meridian.searchHost" .)) }}
{{- $about := dict "root" . "component" "schema" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "meridian.name" . }}-schema
  labels: {{- include "meridian.labels" $about | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ .Values.schema.backoffLimit }}
  template:
    metadata:
      labels: {{- include "meridian.labels" $about | nindent 8 }}
    spec:
      restartPolicy: OnFailure
      {{- include "meridian.pod" $about | nindent 6 }}
      containers:
        - name: schema
          {{- include "meridian.container" . | nindent 10 }}
          args: [schema]
          env:
            - {name: MERIDIAN_SCHEMA_UPDATE, value: {{ .Values.schema.update | quote }}}
            {{- include "meridian.storesEnv" . | nindent 12 }}
            {{- with .Values.server.additionalEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.server.additionalVolumeMounts }}
          volumeMounts: {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.server.additionalVolumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
