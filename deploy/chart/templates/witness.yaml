{{- if include "meridian.isWitness" . }}
{{- $name := printf "%s-witness" (include "meridian.name" .) }}
{{- $own := .Values.witness | default dict }}
{{- $about := dict "root" . "component" "witness" "storage" $own.storage "size" "1Gi" }}
{{- $member := include "meridian.cluster" . | fromYaml }}
{{- $secrets := pick (include "meridian.secrets" . | fromJson) "tls/frontend" "tokens" }}
{{- $state := dict "name" $member.name "rpcAddress" $member.address "grpcPort" 7300 "bindOnIP" "0.0.0.0" "file" "/var/lib/meridian/witness.db" }}
{{- $global := include "meridian.clusterTokens" . | fromYaml }}
{{- with include "meridian.publicTls" . }}{{ $_ := set $global "tls" (fromYaml .) }}{{ end }}
{{- $config := toYaml (dict "log" (dict "stdout" true "level" .Values.server.config.logLevel) "global" $global "witness" $state) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
data:
  witness.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  replicas: 1
  # The process locks its file.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "meridian.labels" $about | nindent 8 }}
        {{- with $own.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ sha256sum $config }}
        {{- with $own.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      {{- include "meridian.placement" $own | nindent 6 }}
      containers:
        - name: meridian
          {{- include "meridian.container" . | nindent 10 }}
          args: [witness, --config, /etc/meridian/chart/witness.yaml]
          ports: [{name: grpc, containerPort: 7300}]
          # It serves no page, and a probe of gRPC cannot use TLS.
          startupProbe: {tcpSocket: {port: grpc}, periodSeconds: 2, failureThreshold: 60}
          resources: {{- $own.resources | default dict | toYaml | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/meridian/chart}
            - {name: data, mountPath: /var/lib/meridian}
            {{- include "meridian.secretMounts" $secrets | indent 12 }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        {{- include "meridian.dataVolume" $about | nindent 8 }}
        {{- include "meridian.secretVolumes" $secrets | indent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
  {{- with ($own.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ ($own.service).type | default "ClusterIP" }}
  selector: {{- include "meridian.selector" $about | nindent 4 }}
  ports: [{name: grpc, port: {{ ($own.service).port | default 7300 }}, targetPort: grpc}]
{{- include "meridian.claim" $about }}
{{- end }}
