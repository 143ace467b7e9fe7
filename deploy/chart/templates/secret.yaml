{{- if not .Values.secret.existing }}
{{- $name := include "portolan.secret" . }}
{{- if .Values.peers.seeds }}
{{- fail "several Kubernetes clusters need the same secret: create it in each, and set secret.existing to its name" }}
{{- end }}
{{- /* With a connection, `lookup` returns a list even if it is empty. Argo CD passes the API versions, but has none. */}}
{{- if not (lookup "v1" "Secret" .Release.Namespace "") }}
{{- fail (list "only `helm install` and `helm upgrade` can create a secret that stays the same:"
    "run `portolan cluster secret --file secret` and `kubectl create secret generic NAME --from-file=secret`,"
    "and set secret.existing to NAME" | join " ") }}
{{- end }}
{{- $known := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
  annotations:
    # The volumes stay, too.
    helm.sh/resource-policy: keep
immutable: true
data:
  secret: {{ dig "data" "secret" (randAlphaNum 52 | b64enc) $known }}
{{- end }}
