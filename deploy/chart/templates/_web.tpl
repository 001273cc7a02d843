{{/*
How the Web UI is deployed, as JSON. A client certificate admits whoever can open the Web UI, so it needs a login.
  isDeployed    whether there is a Web UI
  isWithheld    whether there is none only because it would undo mTLS
  secret        the secret with its CA, if the frontend has TLS
  hasIdentity   whether it also presents the certificate of that secret
  isIssued      whether cert-manager issues that certificate for it
*/}}
{{- define "meridian.web" -}}
{{- $web := .Values.web }}
{{- $frontend := (include "meridian.tls" . | fromJson).frontend }}
{{- $own := ($web.tls).secret }}
{{- $auth := $web.auth | default dict }}
{{- $hasLogin := or ($auth.oidc).providerUrl $auth.sidecarPort }}
{{- $result := dict }}
{{- if and $web.enabled (not (include "meridian.isWitness" .)) }}
{{- if and ($auth.oidc).providerUrl (not ((.Values.server.config.authorization).jwtKeyProvider).keySourceURIs) }}
{{- fail "web.auth.oidc needs server.config.authorization.jwtKeyProvider.keySourceURIs: the Web UI relies on the server to verify a user's token" }}
{{- end }}
{{- if and $auth.sidecarPort (not (or $web.sidecarContainers $web.additionalInitContainers)) }}
{{- fail "web.auth.sidecarPort needs web.sidecarContainers: the proxy that logs users in" }}
{{- end }}
{{- if not $frontend }}
{{- if $own }}{{ fail "web.tls.secret needs TLS on the frontend: set server.tls.frontend.secret" }}{{ end }}
{{- $result = dict "isDeployed" true }}
{{- else if $own }}
{{- if eq $own $frontend }}{{ fail "web.tls.secret is the cluster's own secret: give the Web UI a certificate of its own" }}{{ end }}
{{- if not $hasLogin }}{{ fail "web.tls.secret needs a login: set web.auth.oidc or web.auth.sidecarPort" }}{{ end }}
{{- $result = dict "isDeployed" true "secret" $own "hasIdentity" true }}
{{- else if not .Values.server.tls.frontend.requireClientAuth }}
{{- $result = dict "isDeployed" true "secret" $frontend }}
{{- else if and $hasLogin (.Values.server.tls.certManager).enabled }}
{{- $result = dict "isDeployed" true "secret" (print (include "meridian.name" .) "-web-tls") "hasIdentity" true "isIssued" true }}
{{- else }}
{{- $result = dict "isWithheld" true }}
{{- end }}
{{- end }}
{{- toJson $result }}
{{- end }}
