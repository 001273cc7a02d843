{{- if and .Values.connect.enabled (not (include "meridian.isWitness" .)) (gt (len .Values.clusters) 1) }}
{{- $about := dict "root" . "component" "connect" }}
{{- $secret := .Values.server.tls.frontend.secret }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "meridian.name" . }}-connect
  labels: {{- include "meridian.labels" $about | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The other clusters may still be starting.
  backoffLimit: 100
  template:
    metadata:
      labels: {{- include "meridian.labels" $about | nindent 8 }}
    spec:
      restartPolicy: OnFailure
      {{- include "meridian.pod" $about | nindent 6 }}
      containers:
        - name: connect
          image: {{ .Values.connect.image | quote }}
          command: [sh, -euc]
          args:
            - |
              {{- range .Values.clusters }}
              {{- if ne .name $.Values.currentCluster }}
              temporal operator cluster upsert --enable-connection --enable-replication \
                --frontend-address {{ required (printf "clusters: %s has no address" .name) .address | quote }}
              {{- end }}
              {{- end }}
          env:
            - {name: TEMPORAL_ADDRESS, value: {{ include "meridian.frontend" . | quote }}}
            {{- if $secret }}
            - {name: TEMPORAL_TLS_CLIENT_CERT_PATH, value: /tls/tls.crt}
            - {name: TEMPORAL_TLS_CLIENT_KEY_PATH, value: /tls/tls.key}
            - {name: TEMPORAL_TLS_SERVER_CA_CERT_PATH, value: /tls/ca.crt}
            - {name: TEMPORAL_TLS_SERVER_NAME, value: {{ .Values.currentCluster | quote }}}
            {{- end }}
            {{- with .Values.connect.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- include "meridian.confined" . | nindent 10 }}
          {{- if $secret }}
          volumeMounts: [{name: tls, mountPath: /tls}]
          {{- end }}
      {{- if $secret }}
      volumes: [{name: tls, secret: {secretName: {{ $secret | quote }}}}]
      {{- end }}
{{- end }}
