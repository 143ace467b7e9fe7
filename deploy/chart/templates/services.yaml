{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") }}
{{- fail "service.nodePort requires the service.type NodePort or LoadBalancer" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portolan.fullname" . }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "portolan.selector" . | nindent 4 }}
  {{- if semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version }}
  # Pods use the nodes in their own zone, if there are any.
  trafficDistribution: PreferClose
  {{- end }}
  ports:
    - name: registry
      port: {{ .Values.service.port }}
      targetPort: registry
      appProtocol: {{ .Values.tls.enabled | ternary "https" "http" }}
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- range .Values.regions }}
---
# The names of the pods, for each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portolan.fullname" $ }}-{{ .name }}
  labels:
    {{- include "portolan.labels" $ | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # A node needs the others before it is ready, and while it stops.
  publishNotReadyAddresses: true
  selector:
    {{- include "portolan.selector" $ | nindent 4 }}
    portolan/region: {{ .name | quote }}
  ports:
    - name: peer
      port: 7000
    - name: ops
      port: 9100
{{- end }}
