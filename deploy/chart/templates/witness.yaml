{{- if include "meridian.isWitness" . }}
{{- $name := printf "%s-witness" (include "meridian.name" .) }}
{{- $own := .Values.witness | default dict }}
{{- $about := dict "root" . "component" "witness" "own" $own "storage" $own.storage "size" "1Gi" "serviceAccount" (include "meridian.serviceAccount" .) }}
{{- $member := include "meridian.cluster" . | fromYaml }}
{{- $secrets := pick (include "meridian.secrets" . | fromJson) "tls/frontend" "tokens" }}
{{- $state := dict "name" $member.name "rpcAddress" $member.address "grpcPort" 7300 "bindOnIP" "0.0.0.0" "file" "/var/lib/meridian/witness.db" }}
{{- if and (include "meridian.tls" . | fromJson).frontend .Values.server.tls.frontend.requireClientAuth }}
{{- $members := list }}
{{- range include "meridian.others" . | fromJsonArray }}{{ $members = append $members .name }}{{ end }}
{{- $_ := set $state "members" $members }}
{{- end }}
{{- $global := set (include "meridian.clusterTokens" . | fromYaml) "metrics" (dict "prometheus" (dict "listenAddress" "0.0.0.0:9090")) }}
{{- with include "meridian.publicTls" . }}{{ $_ := set $global "tls" (fromYaml .) }}{{ end }}
{{- $config := dict "log" (dict "stdout" true "level" .Values.server.config.logLevel) "global" $global "witness" $state }}
{{- $config = mergeOverwrite $config (deepCopy ($own.additionalConfig | default dict)) }}
{{- $variables := $own.additionalEnv | default list }}
{{- if .Values.server.allowNoAuth }}
{{- $variables = append $variables (dict "name" "TEMPORAL_ALLOW_NO_AUTH" "value" "true") }}
{{- else if not (or $config.witness.members $config.global.clusterTokens) }}
{{- fail "anyone who reaches the witness would count as a member of the quorum: set server.tls.frontend.secret with requireClientAuth, or server.config.clusterTokens, or accept that with server.allowNoAuth=true" }}
{{- end }}
{{- $config = toYaml $config }}
{{- $_ := set $about "podAnnotations" (include "meridian.processAnnotations" (dict "root" . "config" $config) | fromJson) }}
apiVersion: v1
kind: ConfigMap
{{ include "meridian.metadata" $about }}
data:
  witness.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "meridian.workload" $about }}
spec:
  replicas: 1
  # The process locks its file.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    {{- include "meridian.podMetadata" $about | nindent 4 }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      {{- with $own.additionalInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: meridian
          {{- include "meridian.image" . | nindent 10 }}
          {{- include "meridian.container" $about | nindent 10 }}
          args: [witness, --config, /etc/meridian/chart/witness.yaml]
          env: {{ toJson $variables }}
          ports: [{name: grpc, containerPort: 7300}, {name: metrics, containerPort: 9090}]
          # No probe waits for the quorum: the other members can reach the witness only once its pod is ready.
          startupProbe: {httpGet: {path: /health/live, port: metrics}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /health/live, port: metrics}, periodSeconds: 10, failureThreshold: 6}
          volumeMounts:
            - {name: config, mountPath: /etc/meridian/chart}
            - {name: data, mountPath: /var/lib/meridian}
            {{- include "meridian.secretMounts" $secrets | indent 12 }}
            {{- include "meridian.entries" $own.additionalVolumeMounts | nindent 12 }}
        {{- include "meridian.entries" $own.sidecarContainers | nindent 8 }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        {{- include "meridian.dataVolume" $about | nindent 8 }}
        {{- include "meridian.secretVolumes" $secrets | indent 8 }}
        {{- include "meridian.entries" $own.additionalVolumes | nindent 8 }}
{{- $port := dict "name" "grpc" "port" (($own.service).port | default 7300) "targetPort" "grpc" }}
{{- include "meridian.service" (dict "root" . "component" "witness" "service" $own.service "ports" (list $port)) }}
{{- include "meridian.claim" $about }}
{{- if ($own.networkPolicy).enabled }}
{{- include "meridian.networkPolicy" (dict "root" . "component" "witness" "policy" $own.networkPolicy "ports" (list "grpc") "hasMetrics" true) }}
{{- end }}
{{- end }}
