{{- /*
Refuses an upgrade that changes what the stored data belongs to, or how the processes call each other. The installed configuration is the record.
`confirmChange` repeats the new value and is no switch, because `--reuse-values` would keep a switch on.
*/}}
{{- $isWitness := include "meridian.isWitness" . }}
{{- $config := dict "witness" (dict "name" .Values.currentCluster) }}
{{- if not $isWitness }}{{ $config = include "meridian.config" . | fromYaml }}{{ end }}
{{- $new := set (include "meridian.identity" $config | fromJson) "fullname" (include "meridian.name" .) }}
{{- $reasons := dict
  "currentCluster" "The stored data belongs to the earlier name."
  "numHistoryShards" "Keep the earlier number, or first copy the database with `meridian store copy --shards`."
  "initialFailoverVersion" "The position in `clusters` has changed: give the entry its earlier initialFailoverVersion."
  "internodeTLS" "Old and new pods could not call each other. Evacuate the cluster and scale its Deployments to zero first, or keep the internal ports open with server.tls.internode.allowOpen=true."
  "fullname" "Helm would replace every object, and a pod with a volume would start on an empty one." }}
{{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- $component := get $labels "app.kubernetes.io/component" }}
{{- $text := get (.data | default dict) (eq $component "witness" | ternary "witness.yaml" "template.yaml") }}
{{- if and $text (eq (get $labels "app.kubernetes.io/name") "meridian") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- $old := set (include "meridian.identity" (fromYaml $text) | fromJson) "fullname" (trimSuffix (print "-" $component) .metadata.name) }}
{{- range $key, $reason := $reasons }}
{{- $from := get $old $key | toString }}
{{- $to := get $new $key | toString }}
{{- if and $from $to (ne $from $to) (ne $to (get ($.Values.confirmChange | default dict) $key | toString)) }}
{{- fail (printf "%s would change from %s to %s. %s If you mean this change, add --set confirmChange.%s=%s" $key $from $to $reason $key $to) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
