{{- $hasPeers := or (include "meridian.hasQuorum" .) (gt (len .Values.clusters) 1) }}
{{- if and .Values.connect.enabled $hasPeers (not (include "meridian.isWitness" .)) }}
{{- $pod := include "meridian.connectPod" . }}
# Not a hook: Helm would wait for it, and it waits for installations that may not exist yet.
apiVersion: batch/v1
kind: Job
metadata:
  # A job runs once and cannot be changed, so each revision has its own.
  name: {{ include "meridian.name" . | trunc 46 }}-connect-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  labels: {{- include "meridian.labels" (dict "root" . "component" "connect") | nindent 4 }}
spec:
  backoffLimit: 100
  template: {{- $pod | nindent 4 }}
{{- end }}
