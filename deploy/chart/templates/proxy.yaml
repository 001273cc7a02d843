{{- if and (.Values.proxy).enabled (not (include "meridian.isWitness" .)) }}
{{- if ne .Values.server.config.dcRedirectionPolicy "all-apis-forwarding" }}
{{- fail "proxy.enabled needs server.config.dcRedirectionPolicy: all-apis-forwarding" }}
{{- end }}
{{- $about := dict "root" . "component" "proxy" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "meridian.name" . }}-proxy
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  replicas: {{ .Values.proxy.replicaCount | default 2 }}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    metadata:
      labels: {{- include "meridian.labels" $about | nindent 8 }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      # It asks no cluster, so that a proxy can start during an outage.
      initContainers:
        - name: config
          {{- include "meridian.container" . | nindent 10 }}
          command: [sh, -euc, 'meridian proxy-config "$@" >/proxy/haproxy.cfg', sh]
          args:
            - --listen=0.0.0.0:7233
            - {{ printf "--nearest=%s" .Values.currentCluster | quote }}
            {{- range .Values.clusters }}
            {{- $address := required (printf "clusters: %s has no address" .name) .address }}
            - {{ printf "--cluster=%s=%s,%v" .name $address $.Values.server.frontend.service.httpPort | quote }}
            {{- end }}
            {{- if .Values.proxy.resolveOnce }}
            - --resolve-once
            {{- end }}
          volumeMounts: [{name: config, mountPath: /proxy}]
      containers:
        - name: haproxy
          image: {{ .Values.proxy.image | default "haproxy:3.2" | quote }}
          {{- include "meridian.confined" . | nindent 10 }}
          command: [haproxy, -W, -db, -f, /proxy/haproxy.cfg]
          ports: [{name: grpc, containerPort: 7233}]
          readinessProbe: {tcpSocket: {port: grpc}}
          resources: {{- .Values.proxy.resources | default dict | toYaml | nindent 12 }}
          volumeMounts: [{name: config, mountPath: /proxy}]
      volumes: [{name: config, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "meridian.name" . }}-proxy
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  selector: {{- include "meridian.selector" $about | nindent 4 }}
  ports: [{name: grpc, port: 7233, targetPort: grpc}]
{{- end }}
