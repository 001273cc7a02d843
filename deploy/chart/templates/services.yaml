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
{{- range $component := $components }}
{{- $service := eq $component $front | ternary "frontend" $component }}
{{- $own := deepCopy (index $server $service) }}
{{- range $key, $value := omit $server "frontend" "history" "matching" "worker" }}
{{- if not (hasKey $own $key) }}{{ $_ := set $own $key $value }}{{ end }}
{{- end }}
{{- $about := dict "root" $root "component" $component "storage" $server.storage "size" "10Gi" }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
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
    metadata:
      labels:
        {{- include "meridian.labels" $about | nindent 8 }}
        {{- with $own.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # Without the dynamic configuration, which a running server reads again.
        checksum/config: {{ include "meridian.config" $root | sha256sum }}
        {{- if $server.metrics.annotations.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        {{- end }}
        {{- with $own.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      {{- include "meridian.placement" $own | nindent 6 }}
      # The process drains on shutdown.
      terminationGracePeriodSeconds: 90
      containers:
        - name: meridian
          {{- include "meridian.container" $root | nindent 10 }}
          env:
            - {name: MERIDIAN_TEMPLATE, value: /etc/meridian/chart/template.yaml}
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
          resources: {{- toYaml $own.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/meridian/chart}
            - {name: scratch, mountPath: /tmp}
            {{- if $hasFile }}
            - {name: data, mountPath: /var/lib/meridian}
            {{- end }}
            {{- include "meridian.secretMounts" $secrets | indent 12 }}
            {{- with $own.additionalVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-config}}
        - {name: scratch, emptyDir: {}}
        {{- if $hasFile }}{{ include "meridian.dataVolume" $about | nindent 8 }}{{ end }}
        {{- include "meridian.secretVolumes" $secrets | indent 8 }}
        {{- with $own.additionalVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- if $hasFile }}{{ include "meridian.claim" $about }}{{ end }}
{{- with and $apart $own.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  {{- toYaml . | nindent 2 }}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-frontend
  labels: {{- include "meridian.labels" (dict "root" . "component" $front) | nindent 4 }}
  {{- with $server.frontend.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $server.frontend.service.type }}
  selector: {{- include "meridian.selector" (dict "root" . "component" $front) | nindent 4 }}
  ports:
    - {name: grpc, port: {{ $server.frontend.service.port }}, targetPort: grpc}
    - {name: http, port: {{ $server.frontend.service.httpPort }}, targetPort: http}
{{- if $server.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "meridian.labels" (dict "root" . "component" "network") | nindent 4 }}
spec:
  podSelector:
    matchLabels: &processes
      app.kubernetes.io/name: meridian
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions: &services
      - {key: app.kubernetes.io/component, operator: In, values: {{ toJson $components }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: *processes, matchExpressions: *services}
    - ports:
        - {port: grpc}
        - {port: http}
        - {port: metrics}
{{- end }}
{{- end }}
