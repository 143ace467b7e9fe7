{{- $name := include "portolan.fullname" . }}
{{- if and .Values.tls.existingSecret (not .Values.tls.names) }}
{{- fail "tls.names must list the names in the certificate of tls.existingSecret" }}
{{- end }}
{{- $regions := list }}
{{- range .Values.regions }}
{{- if has .name $regions }}
{{- fail (printf "two regions have the name %s" .name) }}
{{- end }}
{{- $regions = append $regions .name }}
{{- $set := printf "%s-%s" $name .name }}
{{- if gt (len $set) 52 }}
{{- fail (printf "the name %s is too long for a StatefulSet: shorten that of the release or the region" $set) }}
{{- end }}
{{- $pod := dict "root" $ "region" . "set" $set }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  labels:
    {{- include "portolan.labels" $ | nindent 4 }}
spec:
  serviceName: {{ $set }}
  replicas: {{ .replicas }}
  # The first pods create the cluster together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "portolan.selector" $ | nindent 6 }}
      portolan/region: {{ .name | quote }}
  template:
    metadata:
      {{- $labels := set (include "portolan.selector" $ | fromYaml) "portolan/region" .name }}
      {{- include "portolan.pod-metadata" (dict "root" $ "labels" $labels) | nindent 6 }}
    spec:
      {{- with include "portolan.account" $ }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      # A node that stops may wait until those of other regions have restarted, and for its pulls and uploads.
      terminationGracePeriodSeconds: 600
      {{- include "portolan.pod" $pod | nindent 6 }}
      {{- with .affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "portolan.selector" $ | nindent 14 }}
              portolan/region: {{ .name | quote }}
      {{- if and $.Values.tls.enabled $.Values.tls.existingSecret }}
      # Commands in the pod ask its own node under a name in the certificate.
      hostAliases:
        - ip: 127.0.0.1
          hostnames: [{{ include "portolan.own-name" $ | quote }}]
      {{- end }}
      containers:
        - {{- include "portolan.container" $pod | nindent 10 }}
          ports:
            - name: registry
              containerPort: 5000
            - name: peer
              containerPort: 7000
            - name: ops
              containerPort: 9100
          livenessProbe:
            httpGet:
              path: /healthz
              port: ops
            failureThreshold: 6
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: ops
            periodSeconds: 2
            timeoutSeconds: 5
          {{- with $.Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/portolan
            {{- include "portolan.files" $ | nindent 12 }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- $storage := mergeOverwrite (deepCopy $.Values.storage) (.storage | default dict) }}
        {{- with $storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $storage.size }}
{{- end }}
