{{- /* The server prepares a file of SQLite itself. */}}
{{- if and .Values.schema.enabled (not (include "meridian.isWitness" .)) (or (ne (include "meridian.driver" .) "sqlite") (include "meridian.searchHost" .)) }}
{{- $own := .Values.schema }}
{{- $server := .Values.server }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $beforeJob := merge (dict "helm.sh/hook-weight" "-1") $hook }}
{{- $account := $own.serviceAccountName | default $server.serviceAccountName }}
{{- if and (not $account) (.Values.serviceAccount).create }}
{{- /* The servers' account does not exist before the first installation. As a hook, it would be replaced under the running pods. */}}
{{- $account = print (include "meridian.serviceAccount" .) "-schema" }}
apiVersion: v1
kind: ServiceAccount
{{ include "meridian.metadata" (dict "root" . "component" "schema" "name" $account "annotations" (merge (dict) $beforeJob (.Values.serviceAccount.extraAnnotations | default dict))) }}
{{- end }}
{{- if and $server.networkPolicy.enabled $server.networkPolicy.egress }}
{{- include "meridian.networkPolicy" (dict "root" . "component" "schema" "policy" $server.networkPolicy "annotations" $beforeJob) }}
{{- end }}
{{- $about := dict "root" . "component" "schema" "own" $own "annotations" $hook "envSecret" $server.additionalEnvSecretName }}
{{- $_ := set $about "serviceAccount" ($account | default (include "meridian.serviceAccount" .)) }}
---
apiVersion: batch/v1
kind: Job
{{ include "meridian.workload" $about }}
spec:
  backoffLimit: {{ $own.backoffLimit }}
  template:
    {{- include "meridian.podMetadata" $about | nindent 4 }}
    spec:
      restartPolicy: OnFailure
      {{- include "meridian.pod" $about | nindent 6 }}
      {{- $first := concat ($server.additionalInitContainers | default list) ($own.additionalInitContainers | default list) }}
      {{- /* An ordinary sidecar would keep the Job from ending. */}}
      {{- range $own.sidecarContainers }}{{ $first = append $first (merge (dict "restartPolicy" "Always") .) }}{{ end }}
      {{- with $first }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: schema
          {{- include "meridian.image" . | nindent 10 }}
          {{- include "meridian.container" $about | nindent 10 }}
          args:
            - schema
            {{- with and (not (has (include "meridian.driver" .) (list "cassandra" "sqlite"))) $server.config.persistence.default.sql.passwordCommand }}
            - --password-command
            {{- range prepend (.args | default list) .command }}
            {{- /* Kubernetes would substitute $(NAME). */}}
            - {{ replace "$" "$$" . | toJson }}
            {{- end }}
            {{- end }}
          env:
            - {name: MERIDIAN_SCHEMA_UPDATE, value: {{ $own.update | quote }}}
            {{- include "meridian.storesEnv" . | nindent 12 }}
            {{- include "meridian.entries" $server.additionalEnv | nindent 12 }}
            {{- include "meridian.entries" $own.additionalEnv | nindent 12 }}
          {{- with concat ($server.additionalVolumeMounts | default list) ($own.additionalVolumeMounts | default list) }}
          volumeMounts: {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with concat ($server.additionalVolumes | default list) ($own.additionalVolumes | default list) }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
