{{- if and .Values.web.enabled (not (include "meridian.isWitness" .)) }}
{{- $about := dict "root" . "component" "web" "user" (.Values.web.runAsUser | default 1000) }}
{{- $secret := .Values.server.tls.frontend.secret }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "meridian.name" . }}-web
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  replicas: {{ .Values.web.replicaCount }}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    metadata:
      labels: {{- include "meridian.labels" $about | nindent 8 }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      containers:
        - name: web
          image: {{ .Values.web.image | quote }}
          env:
            - {name: TEMPORAL_ADDRESS, value: {{ include "meridian.frontend" . | quote }}}
            {{- if $secret }}
            - {name: TEMPORAL_TLS_CERT, value: /tls/tls.crt}
            - {name: TEMPORAL_TLS_KEY, value: /tls/tls.key}
            - {name: TEMPORAL_TLS_CA, value: /tls/ca.crt}
            - {name: TEMPORAL_TLS_SERVER_NAME, value: {{ .Values.currentCluster | quote }}}
            {{- end }}
            {{- with .Values.web.additionalEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /healthz, port: http}}
          # Some versions of the image write their configuration when they start.
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          {{- if $secret }}
          volumeMounts: [{name: tls, mountPath: /tls}]
          {{- end }}
      {{- if $secret }}
      volumes: [{name: tls, secret: {secretName: {{ $secret | quote }}}}]
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "meridian.name" . }}-web
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  type: {{ .Values.web.service.type }}
  selector: {{- include "meridian.selector" $about | nindent 4 }}
  ports: [{name: http, port: {{ .Values.web.service.port }}, targetPort: http}]
{{- end }}
