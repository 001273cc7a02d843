{{- if not (include "meridian.isWitness" .) }}
{{- $root := . }}
{{- $name := include "meridian.name" . }}
{{- $server := .Values.server }}
{{- $http := dict "frontend" $server.frontend.service.httpPort "history" 7244 "matching" 7245 "worker" 7249 }}
{{- $internode := dict "frontend" 7236 "history" 7234 "matching" 7235 "worker" 7239 }}
{{- $gossip := dict "frontend" 6933 "history" 6934 "matching" 6935 "worker" 6939 }}
{{- $apart := include "meridian.apart" . }}
{{- $front := include "meridian.front" . }}
{{- $hasFile := eq (include "meridian.driver" .) "sqlite" }}
{{- $components := $apart | empty | ternary (list "server") (list "frontend" "history" "matching" "worker") }}
{{- $secrets := include "meridian.secrets" . | fromJson }}
{{- $config := include "meridian.config" . }}
{{- range $component := $components }}
{{- $service := eq $component $front | ternary "frontend" $component }}
{{- $own := deepCopy (index $server $service) }}
{{- range $key, $value := omit $server "frontend" "history" "matching" "worker" }}
{{- if not (hasKey $own $key) }}{{ $_ := set $own $key $value }}{{ end }}
{{- end }}
{{- $about := dict "root" $root "component" $component "own" $own "storage" $server.storage "size" "10Gi" }}
{{- $_ := set $about "serviceAccount" (include "meridian.serviceAccount" $root) }}
{{- /* A running server reads the dynamic configuration again, but a frontend reads the chart's defaults only when it starts. */}}
{{- $atStart := eq $service "frontend" | ternary (print $config (include "meridian.dynamicDefaults" $root)) $config }}
{{- $_ := set $about "podAnnotations" (include "meridian.processAnnotations" (dict "root" $root "config" $atStart) | fromJson) }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "meridian.workload" $about }}
spec:
  {{- if $apart }}
  replicas: {{ $own.replicaCount }}
  # Replace one process at a time: each hands its shards and task queues to the others.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  replicas: {{ min 1 $own.replicaCount }}
  # The process locks its database.
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    {{- include "meridian.podMetadata" $about | nindent 4 }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      # The process drains on shutdown.
      terminationGracePeriodSeconds: 90
      {{- with $own.additionalInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: meridian
          {{- include "meridian.image" $root | nindent 10 }}
          {{- include "meridian.container" $about | nindent 10 }}
          env:
            - {name: MERIDIAN_TEMPLATE, value: /etc/meridian/chart/template.yaml}
            {{- if $server.allowNoAuth }}
            - {name: TEMPORAL_ALLOW_NO_AUTH, value: "true"}
            {{- end }}
            {{- if eq $service "frontend" }}
            # For `kubectl exec ... meridian status`.
            - {name: TEMPORAL_CONFIG_FILE, value: /etc/meridian/chart/temporal.toml}
            {{- end }}
            {{- if $apart }}
            - {name: SERVICES, value: {{ $component }}}
            - name: TEMPORAL_BROADCAST_ADDRESS
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- end }}
            {{- include "meridian.storesEnv" $root | nindent 12 }}
            {{- range $index, $receiver := $server.config.notifications }}
            {{- with .urlSecret }}
            - {name: MERIDIAN_NOTIFICATION_URL_{{ $index }}, valueFrom: {secretKeyRef: {{ toJson . }}}}
            {{- end }}
            {{- end }}
            {{- with $own.additionalEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- if eq $service "frontend" }}
            - {name: grpc, containerPort: {{ $server.frontend.service.port }}}
            {{- end }}
            {{- if $apart }}
            - {name: internode, containerPort: {{ index $internode $service }}}
            - {name: gossip, containerPort: {{ index $gossip $service }}, protocol: UDP}
            {{- end }}
            - {name: http, containerPort: {{ index $http $service }}}
            - {name: metrics, containerPort: 9090}
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2}
          volumeMounts:
            - {name: config, mountPath: /etc/meridian/chart}
            - {name: scratch, mountPath: /tmp}
            {{- if $hasFile }}
            - {name: data, mountPath: /var/lib/meridian}
            {{- end }}
            {{- include "meridian.secretMounts" $secrets | indent 12 }}
            {{- with $own.additionalVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- include "meridian.entries" $own.sidecarContainers | nindent 8 }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-config}}
        - {name: scratch, emptyDir: {}}
        {{- if $hasFile }}{{ include "meridian.dataVolume" $about | nindent 8 }}{{ end }}
        {{- include "meridian.secretVolumes" $secrets | indent 8 }}
        {{- with $own.additionalVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- if $hasFile }}{{ include "meridian.claim" $about }}{{ end }}
{{- if $apart }}{{ include "meridian.budget" (dict "root" $root "component" $component "budget" $own.podDisruptionBudget) }}{{ end }}
{{- end }}
{{- $service := $server.frontend.service }}
{{- $ports := list (dict "name" "grpc" "port" $service.port "targetPort" "grpc") (dict "name" "http" "port" $service.httpPort "targetPort" "http") }}
{{- $about := dict "root" . "component" $front "name" (print $name "-frontend") }}
{{- include "meridian.service" (merge (dict "service" $service "ports" $ports) $about) }}
{{- include "meridian.ingress" (merge (dict "ingress" $server.frontend.ingress "port" "grpc" "key" "server.frontend.ingress") $about) }}
{{- if $server.networkPolicy.enabled }}
{{- include "meridian.networkPolicy" (dict
  "root" . "component" "network" "name" $name "policy" $server.networkPolicy
  "processes" $components "callers" (list "proxy" "web") "ports" (list "grpc" "http") "hasMetrics" true) }}
{{- end }}
{{- end }}
