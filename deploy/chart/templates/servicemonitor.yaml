{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "portolan.fullname" . }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alert rules select the job `portolan`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "portolan.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: ops
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
