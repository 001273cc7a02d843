{{/* A word for the shell. */}}
{{- define "meridian.word" -}}
'{{ toString . | replace "'" "'\\''" }}'
{{- end }}

{{/* Not empty if the installations form a quorum. Refuses values with which they cannot. */}}
{{- define "meridian.hasQuorum" -}}
{{- if or .Values.witnesses .Values.policies }}
{{- $clusters := list }}
{{- range .Values.clusters }}{{ $clusters = append $clusters .name }}{{ end }}
{{- if or (lt (len $clusters) 2) (lt (len (concat $clusters (.Values.witnesses | default list))) 3) }}
{{- fail "witnesses and policies need a quorum: three clusters, or two and a witness" }}
{{- end }}
{{- range $namespace, $policy := .Values.policies }}
{{- range .order }}
{{- if not (has . $clusters) }}{{ fail (printf "policies.%s.order: %s is not in clusters" $namespace .) }}{{ end }}
{{- end }}
{{- if and (ne (.durability | default "local") "local") (ne .mode "automatic") }}
{{- fail (printf "policies.%s.durability: %s needs mode automatic" $namespace .durability) }}
{{- end }}
{{- end -}}
yes
{{- end }}
{{- end }}

{{/* The script for `temporal`. Only the first cluster creates namespaces, or there might be two of one name. */}}
{{- define "meridian.connectScript" -}}
{{- $first := (first .Values.clusters).name -}}
# A cluster that was connected earlier may be down now.
connect() {
  temporal operator cluster upsert --enable-connection --enable-replication --frontend-address "$1" ||
    temporal operator cluster list | grep -qF " $1 "
}
{{- range .Values.clusters }}
{{- if ne .name $.Values.currentCluster }}
until connect {{ include "meridian.word" (required (printf "clusters: %s has no address" .name) .address) }}; do sleep 2; done
{{- end }}
{{- end }}
{{- if and .Values.policies (eq $first .Values.currentCluster) }}
create() {
  temporal operator namespace describe --namespace "$1" >/dev/null 2>&1 ||
    temporal operator namespace create --namespace "$1" --global --active-cluster "$2" \
      --retention {{ include "meridian.word" (.Values.connect.retention | default "72h") }}
      {{- range .Values.clusters }} --cluster {{ include "meridian.word" .name }}{{ end }}
}
{{- range $namespace, $policy := .Values.policies }}
until create {{ include "meridian.word" $namespace }} {{ include "meridian.word" (.order | default (list $first) | first) }}; do sleep 2; done
{{- end }}
{{- end }}
{{- end }}

{{/* The script for `meridian`. Only the first cluster adds members, or there might be two quorums. */}}
{{- define "meridian.quorumScript" -}}
{{- $isFirst := eq (first .Values.clusters).name .Values.currentCluster -}}
# Waits until the member "$1" of the kind "$2" votes. Further arguments are for `quorum add`, if that is needed.
member() {
  name=$1 kind=$2
  shift 2
  while true; do
    if status=$(meridian quorum status); then
      rows=$(echo "$status" | tr -s ' ' | cut -d ' ' -f 1,2)
      if echo "$rows" | grep -qxF "$name $kind"; then return; fi
      echo "$name is not a member of the quorum yet"
      if [ $# != 0 ] && ! echo "$rows" | grep -qxF "$name joining"; then meridian quorum add "$@" || true; fi
    fi
    sleep 2
  done
}
{{- range rest .Values.clusters }}
member {{ include "meridian.word" .name }} cluster{{ if $isFirst }} {{ include "meridian.word" .name }}{{ end }}
{{- end }}
{{- range .Values.witnesses }}
member {{ include "meridian.word" .name }} witness{{ if $isFirst }} --witness {{ include "meridian.word" .address }}{{ end }}
{{- end }}
{{- with .Values.policies }}
policies={{ include "meridian.word" (toJson (dict "policies" .)) }}
until printf %s "$policies" | meridian apply -f /dev/stdin --reason 'the values of the Helm chart'; do sleep 2; done
{{- end }}
meridian quorum status
{{- end }}

{{/* What both containers need to call this cluster. */}}
{{- define "meridian.client" -}}
{{- $secret := .Values.server.tls.frontend.secret -}}
command: [sh, -euc]
env:
  - {name: TEMPORAL_ADDRESS, value: {{ include "meridian.frontend" . | quote }}}
  {{- if $secret }}
  - {name: TEMPORAL_TLS_CLIENT_CERT_PATH, value: /tls/tls.crt}
  - {name: TEMPORAL_TLS_CLIENT_KEY_PATH, value: /tls/tls.key}
  - {name: TEMPORAL_TLS_SERVER_CA_CERT_PATH, value: /tls/ca.crt}
  - {name: TEMPORAL_TLS_SERVER_NAME, value: {{ .Values.currentCluster | quote }}}
  {{- end }}
  {{- with .Values.connect.env }}{{ toYaml . | nindent 2 }}{{ end }}
{{- if $secret }}
volumeMounts: [{name: tls, mountPath: /tls}]
{{- end }}
{{- end }}

{{- define "meridian.connectPod" -}}
{{- $about := dict "root" . "component" "connect" }}
{{- $hasQuorum := include "meridian.hasQuorum" . -}}
metadata:
  labels: {{- include "meridian.labels" $about | nindent 4 }}
spec:
  restartPolicy: OnFailure
  # The job of an earlier revision must not go on beside its successor, and its shell ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  {{- include "meridian.pod" $about | nindent 2 }}
  {{ if $hasQuorum }}initContainers{{ else }}containers{{ end }}:
    - name: connect
      image: {{ .Values.connect.image | quote }}
      {{- include "meridian.confined" . | nindent 6 }}
      {{- include "meridian.client" . | nindent 6 }}
      args:
        - |
          {{- include "meridian.connectScript" . | nindent 10 }}
  {{- if $hasQuorum }}
  containers:
    - name: quorum
      {{- include "meridian.container" . | nindent 6 }}
      {{- include "meridian.client" . | nindent 6 }}
      args:
        - |
          {{- include "meridian.quorumScript" . | nindent 10 }}
  {{- end }}
  {{- with .Values.server.tls.frontend.secret }}
  volumes: [{name: tls, secret: {secretName: {{ . | quote }}}}]
  {{- end }}
{{- end }}
