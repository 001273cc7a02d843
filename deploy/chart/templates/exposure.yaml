{{- /* Refuses what a server would refuse at its start, so that an operator learns of it before any pod is replaced. */}}
{{- if not (include "meridian.isWitness" .) }}
{{- $global := (include "meridian.config" . | fromYaml).global }}
{{- $authorization := $global.authorization | default dict }}
{{- $frontend := ($global.tls).frontend | default dict }}
{{- $hasMtls := ($frontend.server).requireClientAuth }}
{{- range $frontend.hostOverrides }}{{ $hasMtls = and $hasMtls .requireClientAuth }}{{ end }}

{{- if not $authorization.authorizer }}
{{- $given := set (deepCopy $authorization) "jwtKeyProvider" ($authorization.jwtKeyProvider).keySourceURIs }}
{{- if eq (toString $given.permissionsClaimName) "permissions" }}{{ $_ := unset $given "permissionsClaimName" }}{{ end }}
{{- range $key, $value := omit $given "authHeaderName" "authExtraHeaderName" }}
{{- if $value }}
{{- fail (printf "server.config.authorization.%s would have no effect: set authorizer and claimMapper to default, or remove the key" $key) }}
{{- end }}
{{- end }}
{{- else if and $authorization.external (ne (lower $authorization.authorizer) "external") }}
{{- fail "server.config.authorization.external would have no effect: set authorizer to external, or remove the key" }}
{{- else if and $authorization.groupPermissions (not $authorization.audience) (not $global.allowAnyAudience) }}
{{- fail "server.config.authorization.audience is missing: with groupPermissions, a token for any other service would have the group's permissions. Set the audience of Meridian's tokens, or accept that with server.config.additional.global.allowAnyAudience=true" }}
{{- else if and $authorization.groupPermissions (not $authorization.issuer) }}
{{- fail "server.config.authorization.issuer is missing: groupPermissions needs it" }}
{{- end }}

{{- if not (or $hasMtls $authorization.authorizer) }}
{{- if not .Values.server.allowNoAuth }}
{{- fail "anyone who reaches the frontend would have full access: set server.tls.frontend.secret or server.config.authorization, or accept that with server.allowNoAuth=true" }}
{{- end }}
{{- else if and (include "meridian.apart" .) (not ((($global.tls).internode).server).requireClientAuth) (not $global.allowOpenInternode) }}
{{- fail "anyone who reaches the internal ports would bypass the frontend: set server.tls.internode.generate=true, or accept that with server.tls.internode.allowOpen=true" }}
{{- end }}
{{- end }}
