{{/* A Service. Takes root, component, service (its values), ports, and optionally name. */}}
{{- define "meridian.service" -}}
{{- $service := .service | default dict }}
---
apiVersion: v1
kind: Service
{{ include "meridian.metadata" (merge (pick . "root" "component" "name") (pick $service "labels" "annotations")) }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- range $key := list "clusterIP" "externalTrafficPolicy" "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" }}
  {{- with index $service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector: {{- include "meridian.selector" . | nindent 4 }}
  ports:
    - {{ merge (first .ports) (pick $service "nodePort" "appProtocol") | toJson }}
    {{- range rest .ports }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* The Ingress for a Service. Takes root, component, name, port, ingress (its values), and key (where those are). */}}
{{- define "meridian.ingress" -}}
{{- if (.ingress).enabled }}
{{- if not .ingress.hosts }}{{ fail (printf "%s.hosts is missing: a list of HOST or HOST/PATH" .key) }}{{ end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "meridian.metadata" (merge (pick . "root" "component" "name") (pick .ingress "labels" "annotations")) }}
spec:
  {{- with .ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .ingress.tls }}
  tls: {{ toJson . }}
  {{- end }}
  rules:
    {{- range .ingress.hosts }}
    {{- $parts := splitList "/" . }}
    - host: {{ first $parts | quote }}
      http:
        paths:
          - path: {{ rest $parts | join "/" | print "/" | quote }}
            pathType: Prefix
            backend: {service: {name: {{ $.name | quote }}, port: {name: {{ $.port }}}}}
    {{- end }}
{{- end }}
{{- end }}

{{/* Selects the pods of some components of this installation. Takes root and components. */}}
{{- define "meridian.pods" -}}
{{- $labels := dict "app.kubernetes.io/name" "meridian" "app.kubernetes.io/instance" .root.Release.Name }}
{{- toJson (dict "matchLabels" $labels "matchExpressions" (list (dict "key" "app.kubernetes.io/component" "operator" "In" "values" .components))) }}
{{- end }}

{{/*
A NetworkPolicy. Takes root, component, policy (its values) and ports (those for callers). Optionally takes name, annotations,
processes (the components of a cluster, which reach each other on every port), callers (components that are always admitted)
and hasMetrics.
*/}}
{{- define "meridian.networkPolicy" -}}
{{- $pods := include "meridian.pods" (dict "root" .root "components" (.processes | default (list .component))) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "meridian.metadata" . }}
spec:
  podSelector: {{ $pods }}
  policyTypes: [Ingress{{ if .policy.egress }}, Egress{{ end }}]
  ingress:
    {{- if .processes }}
    - from: [{podSelector: {{ $pods }}}]
    {{- end }}
    {{- if .ports }}
    - ports:
        {{- range .ports }}
        - {port: {{ . }}}
        {{- end }}
      {{- with .policy.from }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- with $.callers }}
        - podSelector: {{ include "meridian.pods" (dict "root" $.root "components" .) }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- if .hasMetrics }}
    - ports: [{port: metrics}]
      {{- with .policy.metricsFrom }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
  {{- with .policy.egress }}
  egress:
    {{- toYaml . | nindent 4 }}
    {{- if $.processes }}
    - to: [{podSelector: {{ $pods }}}]
    {{- end }}
  {{- end }}
{{- end }}
