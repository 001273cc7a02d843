{{/* What a database or a witness's file records about its owner, as JSON. Takes the configuration of a server or a witness. */}}
{{- define "meridian.identity" -}}
{{- if .witness }}
{{- toJson (dict "currentCluster" .witness.name) }}
{{- else }}
{{- $name := .clusterMetadata.currentClusterName }}
{{- $version := (get .clusterMetadata.clusterInformation $name | default dict).initialFailoverVersion }}
{{- toJson (dict "currentCluster" $name "numHistoryShards" .persistence.numHistoryShards "initialFailoverVersion" $version) }}
{{- end }}
{{- end }}
