{{- $root := . }}
{{- $name := include "meridian.name" . }}
{{- $server := .Values.server }}
{{- $http := dict "frontend" $server.frontend.service.httpPort "history" 7244 "matching" 7245 "worker" 7249 }}
{{- $grpc := dict "frontend" $server.frontend.service.port "history" 7234 "matching" 7235 "worker" 7239 }}
{{- $gossip := dict "frontend" 6933 "history" 6934 "matching" 6935 "worker" 6939 }}
{{- range $component := list "frontend" "history" "matching" "worker" }}
{{- $own := deepCopy (index $server $component) }}
{{- range $key, $value := omit $server "frontend" "history" "matching" "worker" }}
{{- if not (hasKey $own $key) }}{{ $_ := set $own $key $value }}{{ end }}
{{- end }}
{{- $about := dict "root" $root "component" $component }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  replicas: {{ $own.replicaCount }}
  # Replace one process at a time: each hands its shards and task queues to the others.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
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
            - {name: SERVICES, value: {{ $component }}}
            - {name: MERIDIAN_TEMPLATE, value: /etc/meridian/chart/template.yaml}
            - name: TEMPORAL_BROADCAST_ADDRESS
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- include "meridian.storesEnv" $root | nindent 12 }}
            {{- with $own.additionalEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: {{ ternary "grpc" "internode" (eq $component "frontend") }}, containerPort: {{ index $grpc $component }}}
            {{- if eq $component "frontend" }}
            - {name: internode, containerPort: 7236}
            {{- end }}
            - {name: gossip, containerPort: {{ index $gossip $component }}, protocol: UDP}
            - {name: http, containerPort: {{ index $http $component }}}
            - {name: metrics, containerPort: 9090}
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2}
          resources: {{- toYaml $own.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/meridian/chart}
            - {name: scratch, mountPath: /tmp}
            {{- range $section := list "frontend" "internode" }}
            {{- if (index $server.tls $section).secret }}
            - {name: tls-{{ $section }}, mountPath: /etc/meridian/tls/{{ $section }}}
            {{- end }}
            {{- end }}
            {{- with $own.additionalVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-config}}
        - {name: scratch, emptyDir: {}}
        {{- range $section := list "frontend" "internode" }}
        {{- with (index $server.tls $section).secret }}
        - {name: tls-{{ $section }}, secret: {secretName: {{ . | quote }}}}
        {{- end }}
        {{- end }}
        {{- with $own.additionalVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- with $own.podDisruptionBudget }}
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
  labels: {{- include "meridian.labels" (dict "root" . "component" "frontend") | nindent 4 }}
  {{- with $server.frontend.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $server.frontend.service.type }}
  selector: {{- include "meridian.selector" (dict "root" . "component" "frontend") | nindent 4 }}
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
      - {key: app.kubernetes.io/component, operator: In, values: [frontend, history, matching, worker]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: *processes, matchExpressions: *services}
    - ports:
        - {port: grpc}
        - {port: http}
        - {port: metrics}
{{- end }}
