{{- /*
Checks the settings with the new image before an upgrade. Otherwise the pods of all regions would stop one after the
other, and none of them would start again.
*/}}
{{- range .Values.regions }}
{{- $set := printf "%s-%s" (include "portolan.fullname" $) .name }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $set }}-check
  labels:
    {{- include "portolan.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Less than the time limit of Helm. An image that does not exist never starts.
  activeDeadlineSeconds: 240
  template:
    # Without the labels of the nodes, so that no Service uses the pod.
    metadata:
      {{- include "portolan.pod-metadata" (dict "root" $ "labels" dict) | nindent 6 }}
    spec:
      {{- /* This upgrade may be the one that creates the account. */}}
      {{- $account := include "portolan.account" $ }}
      {{- if and $account (or (not $.Values.serviceAccount.create) (lookup "v1" "ServiceAccount" $.Release.Namespace $account)) }}
      serviceAccountName: {{ $account | quote }}
      {{- end }}
      restartPolicy: Never
      {{- $pod := dict "root" $ "region" . "set" $set }}
      {{- include "portolan.pod" $pod | nindent 6 }}
        # For init containers that mount the volume of a node.
        - {name: data, emptyDir: {}}
      {{- with (.affinity | default dict).nodeAffinity }}
      affinity:
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - {{- include "portolan.container" $pod | nindent 10 }}
          args: [config, check]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            # A quota of the namespace may demand both.
            limits: {cpu: 500m, memory: 256Mi}
          volumeMounts:
            {{- include "portolan.files" $ | nindent 12 }}
{{- end }}
