{{/* What a database or a witness's file records about its owner, and what all processes must agree on, as JSON.
Takes the configuration of a server or a witness. */}}
{{- define "meridian.identity" -}}
{{- if .witness }}
{{- toJson (dict "currentCluster" .witness.name) }}
{{- else }}
{{- $name := .clusterMetadata.currentClusterName }}
{{- $version := (get .clusterMetadata.clusterInformation $name | default dict).initialFailoverVersion }}
{{- $identity := dict "currentCluster" $name "numHistoryShards" .persistence.numHistoryShards "initialFailoverVersion" $version }}
{{- if (.global).membership }}{{ $_ := set $identity "internodeTLS" (not (empty ((.global).tls).internode)) }}{{ end }}
{{- toJson $identity }}
{{- end }}
{{- end }}
