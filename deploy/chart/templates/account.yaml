{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
{{ include "meridian.metadata" (dict "root" . "component" "account" "name" (include "meridian.serviceAccount" .) "annotations" .Values.serviceAccount.extraAnnotations) }}
{{- end }}
