{{- with .Values.ingress }}
{{- if .enabled }}
{{- if not .host }}
{{- fail "ingress.host must be the name of the registry" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "portolan.fullname" $ }}
  labels:
    {{- include "portolan.labels" $ | nindent 4 }}
  annotations:
    {{- $protocol := $.Values.tls.enabled | ternary "HTTPS" "HTTP" }}
    {{- $nginx := dict "nginx.ingress.kubernetes.io/backend-protocol" $protocol }}
    {{- /* Without it, ingress-nginx refuses requests while all pods wait for their restart. */}}
    {{- $_ := set $nginx "nginx.ingress.kubernetes.io/service-upstream" "true" }}
    {{- /* Without it, each layer is written to the disk of the controller first. */}}
    {{- $_ := set $nginx "nginx.ingress.kubernetes.io/proxy-request-buffering" "off" }}
    {{- merge dict (.annotations | default dict) $nginx | toYaml | nindent 4 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  rules:
    - host: {{ .host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "portolan.fullname" $ }}
                port:
                  name: registry
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host | quote }}]
      secretName: {{ . }}
  {{- end }}
{{- end }}
{{- end }}
