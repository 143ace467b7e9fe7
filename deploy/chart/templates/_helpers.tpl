{{/* The name of all objects. */}}
{{- define "portolan.fullname" -}}
{{- if contains .Chart.Name .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{- define "portolan.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "portolan.labels" -}}
{{ include "portolan.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The service account of the nodes; empty for the default one. */}}
{{- define "portolan.account" -}}
{{- with .Values.serviceAccount }}{{ if .name }}{{ .name }}{{ else if .create }}{{ include "portolan.fullname" $ }}{{ end }}{{ end }}
{{- end }}

{{/* The first map with the keys of the second one, as YAML. `null` removes a key, and `false` counts, unlike with `merge`. */}}
{{- define "portolan.override" -}}
{{- $map := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $map $key }}{{ else }}{{ $_ := set $map $key $value }}{{ end }}
{{- end }}
{{- toYaml $map }}
{{- end }}

{{/* The metadata of a pod with these labels of the chart, as YAML. */}}
{{- define "portolan.pod-metadata" -}}
labels:
  {{- merge .labels (.root.Values.podLabels | default dict) (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with .root.Values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "portolan.secret" -}}
{{ .Values.secret.existing | default (printf "%s-cluster" (include "portolan.fullname" .)) }}
{{- end }}

{{/*
The addresses at which new nodes look for their cluster, as JSON: the first pods of up to three regions, or of a single
one. One address would not be enough: its pod would create a second cluster if it lost its volume.
*/}}
{{- define "portolan.seeds" -}}
{{- $seeds := list }}
{{- $pods := eq (len .Values.regions) 1 | ternary 3 1 }}
{{- range .Values.regions }}
{{- $set := printf "%s-%s" (include "portolan.fullname" $) .name }}
{{- range until (min $pods .replicas | int) }}
{{- $seeds = append $seeds (printf "%s-%d.%s.%s.svc:7000" $set . $set $.Release.Namespace) }}
{{- end }}
{{- end }}
{{- .Values.peers.seeds | default (slice $seeds 0 (min 3 (len $seeds))) | toJson }}
{{- end }}

{{/* The names of the registry in the certificates of the Portolan cluster, as JSON. A node adds its own names. */}}
{{- define "portolan.names" -}}
{{- $name := include "portolan.fullname" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $names := list $name $service (printf "%s.svc" $service) (printf "%s.svc.cluster.local" $service) }}
{{- if .Values.ingress.enabled }}{{ $names = append $names .Values.ingress.host }}{{ end }}
{{- concat $names .Values.tls.names | uniq | toJson }}
{{- end }}

{{/* A host in the certificate of `tls.existingSecret`, for commands in the pod. A wildcard stands for any. */}}
{{- define "portolan.own-name" -}}
{{ first .Values.tls.names | replace "*" "node" }}
{{- end }}

{{/* The environment of a node, as YAML. `settings` and `environment` of the values override what the chart sets. */}}
{{- define "portolan.environment" -}}
{{- $values := .root.Values }}
{{- $address := printf "$(POD_NAME).%s.%s.svc:7000" .set .root.Release.Namespace }}
{{- $environment := dict
    "PORTOLAN_AUTH_MODE" $values.auth.mode
    "PORTOLAN_CLUSTER_PROFILE" $values.profile
    "PORTOLAN_CLUSTER_SECRET_FILE" "/etc/portolan/cluster/secret"
    "PORTOLAN_LIMITS_MAINTENANCE_WAIT_MS" "9min"
    "PORTOLAN_NODE_NAME" "$(POD_NAME)"
    "PORTOLAN_NODE_REGION" .region.name
    "PORTOLAN_OPS_LISTEN" "[::]:9100"
    "PORTOLAN_PEER_ADVERTISE" ($values.peers.address | default $address)
    "PORTOLAN_PEER_LISTEN" "[::]:7000"
    "PORTOLAN_PEER_SEEDS" (include "portolan.seeds" .root)
    "PORTOLAN_PUBLIC_LISTEN" "[::]:5000"
}}
{{- if ($values.scan).image }}
{{- $_ := set $environment "PORTOLAN_SCAN_TRIVY" "/opt/trivy/trivy" }}
{{- end }}
{{- if ($values.encryption).existingSecret }}
{{- $_ := set $environment "PORTOLAN_ENCRYPTION_KEY_FILE" "/etc/portolan/encryption/master-key" }}
{{- end }}
{{- if not $values.tls.enabled }}
{{- $_ := set $environment "PORTOLAN_PUBLIC_PLAIN_HTTP" "true" }}
{{- $_ := set $environment "PORTOLAN_SERVER" "http://localhost:5000" }}
{{- else if $values.tls.existingSecret }}
{{- $_ := set $environment "PORTOLAN_PUBLIC_TLS_CERT" "/etc/portolan/tls/tls.crt" }}
{{- $_ := set $environment "PORTOLAN_PUBLIC_TLS_KEY" "/etc/portolan/tls/tls.key" }}
{{- $_ := set $environment "PORTOLAN_SERVER" (printf "https://%s:5000" (include "portolan.own-name" .root)) }}
{{- else }}
{{- $_ := set $environment "PORTOLAN_PUBLIC_TLS_NAMES" (include "portolan.names" .root) }}
{{- $_ := set $environment "PORTOLAN_SERVER" "https://localhost:5000" }}
{{- $_ := set $environment "PORTOLAN_CA" "/var/lib/portolan/trust/ca.pem" }}
{{- end }}
{{- /* Not `merge`, with which `false` and 0 of a region would not count. */}}
{{- range $settings := list ($values.settings | default dict) (.region.settings | default dict) }}
{{- range $key, $value := $settings }}
{{- $name := printf "PORTOLAN_%s" ($key | replace "." "_" | upper) }}
{{- $_ := set $environment $name (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- range $name, $value := $values.environment }}
{{- $_ := set $environment $name $value }}
{{- end }}
{{- range $name, $value := $environment }}
- name: {{ $name }}
  value: {{ $value | quote }}
{{- end }}
{{- end }}

{{/* What the pods of a region have in common, as YAML: those of its nodes, and the one that checks their settings. */}}
{{- define "portolan.pod" -}}
automountServiceAccountToken: false
# Their variables would look like settings of the node.
enableServiceLinks: false
securityContext:
  {{- $context := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532
      "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
  {{- include "portolan.override" (list $context .root.Values.podSecurityContext) | nindent 2 }}
{{- with .root.Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- if or (.root.Values.scan).image .root.Values.initContainers }}
initContainers:
  {{- if (.root.Values.scan).image }}
  - name: trivy
    image: {{ .root.Values.scan.image | quote }}
    imagePullPolicy: {{ .root.Values.image.pullPolicy }}
    command: [cp, {{ .root.Values.scan.path | default "/usr/local/bin/trivy" | quote }}, /opt/trivy/trivy]
    securityContext:
      {{- include "portolan.container-context" .root | nindent 6 }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {cpu: 500m, memory: 256Mi}
    volumeMounts:
      - {name: trivy, mountPath: /opt/trivy}
  {{- end }}
  {{- with .root.Values.initContainers }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- with .region.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .region.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
volumes:
  - name: cluster
    secret:
      secretName: {{ include "portolan.secret" .root }}
      defaultMode: 0440
  {{- with .root.Values.tls }}
  {{- if and .enabled .existingSecret }}
  - name: tls
    secret:
      secretName: {{ .existingSecret }}
      defaultMode: 0440
  {{- end }}
  {{- end }}
  {{- if (.root.Values.scan).image }}
  - {name: trivy, emptyDir: {}}
  {{- end }}
  {{- with (.root.Values.encryption).existingSecret }}
  - name: encryption
    secret:
      secretName: {{ . | quote }}
      defaultMode: 0440
  {{- end }}
  {{- with .root.Values.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The same for their containers. */}}
{{- define "portolan.container" -}}
name: portolan
{{- with .root.Values.image }}
image: {{ .repository }}:{{ .tag | default $.root.Chart.AppVersion }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  {{- include "portolan.environment" . | trim | nindent 2 }}
  {{- with .root.Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
securityContext:
  {{- include "portolan.container-context" .root | nindent 2 }}
{{- end }}

{{- define "portolan.container-context" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- include "portolan.override" (list $context .Values.securityContext) }}
{{- end }}

{{/* The files of these containers. */}}
{{- define "portolan.files" -}}
- name: cluster
  mountPath: /etc/portolan/cluster
  readOnly: true
{{- if and .Values.tls.enabled .Values.tls.existingSecret }}
- name: tls
  mountPath: /etc/portolan/tls
  readOnly: true
{{- end }}
{{- if (.Values.scan).image }}
- {name: trivy, mountPath: /opt/trivy, readOnly: true}
{{- end }}
{{- if (.Values.encryption).existingSecret }}
- {name: encryption, mountPath: /etc/portolan/encryption, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}
