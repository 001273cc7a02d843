{{- if and (.Values.proxy).enabled (not (include "meridian.isWitness" .)) }}
{{- if ne .Values.server.config.dcRedirectionPolicy "all-apis-forwarding" }}
{{- fail "proxy.enabled needs server.config.dcRedirectionPolicy: all-apis-forwarding" }}
{{- end }}
{{- $own := .Values.proxy }}
{{- $about := dict "root" . "component" "proxy" "own" $own }}
apiVersion: apps/v1
kind: Deployment
{{ include "meridian.workload" $about }}
spec:
  replicas: {{ $own.replicaCount | default 2 }}
  selector:
    matchLabels: {{- include "meridian.selector" $about | nindent 6 }}
  template:
    {{- include "meridian.podMetadata" $about | nindent 4 }}
    spec:
      {{- include "meridian.pod" $about | nindent 6 }}
      initContainers:
        {{- include "meridian.entries" $own.additionalInitContainers | nindent 8 }}
        # It asks no cluster, so that a proxy can start during an outage.
        - name: config
          {{- include "meridian.image" . | nindent 10 }}
          {{- include "meridian.container" $about | nindent 10 }}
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
          {{- include "meridian.container" $about | nindent 10 }}
          command: [haproxy, -W, -db, -f, /proxy/haproxy.cfg]
          env: {{ $own.additionalEnv | default list | toJson }}
          ports: [{name: grpc, containerPort: 7233}]
          readinessProbe: {tcpSocket: {port: grpc}}
          volumeMounts:
            - {name: config, mountPath: /proxy}
            {{- include "meridian.entries" $own.additionalVolumeMounts | nindent 12 }}
        {{- include "meridian.entries" $own.sidecarContainers | nindent 8 }}
      volumes:
        - {name: config, emptyDir: {}}
        {{- include "meridian.entries" $own.additionalVolumes | nindent 8 }}
{{- $port := dict "name" "grpc" "port" (($own.service).port | default 7233) "targetPort" "grpc" }}
{{- include "meridian.service" (dict "root" . "component" "proxy" "service" $own.service "ports" (list $port)) }}
{{- include "meridian.budget" (dict "root" . "component" "proxy" "budget" ($own.podDisruptionBudget | default (dict "maxUnavailable" 1))) }}
{{- if ($own.networkPolicy).enabled }}
{{- include "meridian.networkPolicy" (dict "root" . "component" "proxy" "policy" $own.networkPolicy "ports" (list "grpc")) }}
{{- end }}
{{- end }}
