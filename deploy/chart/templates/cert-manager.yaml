{{- $manager := .Values.server.tls.certManager }}
{{- if ($manager).enabled }}
{{- $_ := required "server.tls.certManager.issuerRef.name is missing: an issuer whose CA all places share" ($manager.issuerRef).name }}
{{- $name := include "meridian.name" . }}
{{- $tls := include "meridian.tls" . | fromJson }}
{{- $both := list "digital signature" "server auth" "client auth" }}

{{- $hosts := list .Values.currentCluster (include "meridian.host" (include "meridian.cluster" . | fromYaml).address) }}
{{- if not (include "meridian.isWitness" .) }}
{{- /* Behind a proxy, an application does not know which cluster it reaches. So all have the name `meridian`, as with `meridian init`. */}}
{{- $hosts = concat $hosts (list "meridian" (include "meridian.host" (include "meridian.frontend" .))) }}
{{- end }}
{{- $spec := dict "commonName" .Values.currentCluster "usages" $both "issuerRef" $manager.issuerRef }}
{{- range concat $hosts ($manager.additionalHosts | default list) | uniq }}
{{- $key := regexMatch "^[0-9.]+$|:" . | ternary "ipAddresses" "dnsNames" }}
{{- $_ := set $spec $key (append (get $spec $key | default list) .) }}
{{- end }}
{{- include "meridian.issued" (dict "root" . "name" $tls.frontend "spec" $spec) }}

{{- $web := include "meridian.web" . | fromJson }}
{{- if $web.isIssued }}
{{- $spec := dict "commonName" $web.secret "usages" (list "digital signature" "client auth") "issuerRef" $manager.issuerRef }}
{{- include "meridian.issued" (dict "root" . "name" $web.secret "spec" $spec) }}
{{- end }}

{{- /* The processes trust every certificate of their CA. So they get a CA of their own, which issues none for applications. */}}
{{- if and $tls.internode (not .Values.server.tls.internode.secret) (not .Values.server.tls.internode.generate) }}
{{- $authority := print $name "-internode-ca" }}
{{- $selfSigned := print $name "-self-signed" }}
{{- range $issuer, $kind := dict $selfSigned (dict "selfSigned" dict) $authority (dict "ca" (dict "secretName" $authority)) }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "meridian.metadata" (dict "root" $ "component" "tls" "name" $issuer) }}
spec: {{ toJson $kind }}
{{- end }}
{{- /* A renewed CA keeps its key, so that it still verifies the certificate that the processes have. */}}
{{- $spec := dict "isCA" true "commonName" "internode CA" "duration" "87600h" "privateKey" (dict "rotationPolicy" "Never") "issuerRef" (dict "name" $selfSigned) }}
{{- include "meridian.issued" (dict "root" . "name" $authority "spec" $spec) }}
{{- $spec = dict "commonName" $tls.serverName "dnsNames" (list $tls.serverName) "usages" $both "issuerRef" (dict "name" $authority) }}
{{- include "meridian.issued" (dict "root" . "name" $tls.internode "spec" $spec) }}
{{- end }}
{{- end }}
