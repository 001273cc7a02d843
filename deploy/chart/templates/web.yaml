{{- $web := include "meridian.web" . | fromJson }}
{{- if $web.isDeployed }}
{{- $own := .Values.web }}
{{- /* Some versions of the image write their configuration when they start. */}}
{{- $about := dict "root" . "component" "web" "own" $own "user" ($own.runAsUser | default 1000) "isWritable" true }}
apiVersion: apps/v1
kind: Deployment
{{ include "meridian.workload" $about }}
spec:
  replicas: {{ $own.replicaCount }}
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
        - name: web
          image: {{ $own.image | quote }}
          {{- include "meridian.container" $about | nindent 10 }}
          env:
            - {name: TEMPORAL_ADDRESS, value: {{ include "meridian.frontend" . | quote }}}
            {{- if $web.hasIdentity }}
            - {name: TEMPORAL_TLS_CERT, value: /tls/tls.crt}
            - {name: TEMPORAL_TLS_KEY, value: /tls/tls.key}
            {{- end }}
            {{- if $web.secret }}
            - {name: TEMPORAL_TLS_CA, value: /tls/ca.crt}
            - {name: TEMPORAL_TLS_SERVER_NAME, value: {{ include "meridian.serverName" . | quote }}}
            - {name: TEMPORAL_TLS_ENABLE_HOST_VERIFICATION, value: "true"}
            {{- end }}
            {{- $oidc := ($own.auth).oidc | default dict }}
            {{- if $oidc.providerUrl }}
            {{- range $key := list "clientId" "callbackUrl" "existingSecret" }}
            {{- $_ := required (printf "web.auth.oidc.%s is missing" $key) (get $oidc $key) }}
            {{- end }}
            {{- include "meridian.variables" (dict
              "TEMPORAL_AUTH_ENABLED" true
              "TEMPORAL_AUTH_PROVIDER_URL" $oidc.providerUrl
              "TEMPORAL_AUTH_CLIENT_ID" $oidc.clientId
              "TEMPORAL_AUTH_CALLBACK_URL" $oidc.callbackUrl
              "TEMPORAL_AUTH_SCOPES" (join "," ($oidc.scopes | default (list "openid" "profile" "email")))) | indent 12 }}
            - name: TEMPORAL_AUTH_CLIENT_SECRET
              valueFrom: {secretKeyRef: {name: {{ $oidc.existingSecret | quote }}, key: clientSecret}}
            {{- end }}
            {{- include "meridian.entries" $own.additionalEnv | nindent 12 }}
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /healthz, port: http}}
          {{- if or $web.secret $own.additionalVolumeMounts }}
          volumeMounts:
            {{- if $web.secret }}
            - {name: tls, mountPath: /tls}
            {{- end }}
            {{- include "meridian.entries" $own.additionalVolumeMounts | nindent 12 }}
          {{- end }}
        {{- include "meridian.entries" $own.sidecarContainers | nindent 8 }}
      {{- if or $web.secret $own.additionalVolumes }}
      volumes:
        {{- with $web.secret }}
        - name: tls
          secret:
            secretName: {{ . | quote }}
            {{- if not $web.hasIdentity }}
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
        {{- end }}
        {{- include "meridian.entries" $own.additionalVolumes | nindent 8 }}
      {{- end }}
{{- /* If a sidecar logs users in, only its port is reachable. */}}
{{- $target := ($own.auth).sidecarPort | default "http" }}
{{- $named := dict "root" . "component" "web" "name" (print (include "meridian.name" .) "-web") }}
{{- include "meridian.service" (merge (dict "service" $own.service "ports" (list (dict "name" "http" "port" $own.service.port "targetPort" $target))) $named) }}
{{- include "meridian.ingress" (merge (dict "ingress" $own.ingress "port" "http" "key" "web.ingress") $named) }}
{{- include "meridian.budget" (dict "root" . "component" "web" "budget" $own.podDisruptionBudget) }}
{{- if or ($own.networkPolicy).enabled ($own.auth).sidecarPort }}
{{- include "meridian.networkPolicy" (dict "root" . "component" "web" "policy" ($own.networkPolicy | default dict) "ports" (list $target)) }}
{{- end }}
{{- end }}
