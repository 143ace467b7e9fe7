# docs/kubernetes.md describes the installation. values.schema.json has the valid values.

image:
  repository: portolan
  # The version of the chart by default.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# A StatefulSet each. With nodes in three regions, the cluster survives the loss of any one of them. A region may have
# `storage`, `nodeSelector`, `tolerations`, `affinity` and `settings` of its own. Append new regions at the end.
regions:
  - name: main
    replicas: 3

# The volume of each node.
storage:
  size: 100Gi
  # The default class of the cluster, if empty.
  class: ""

secret:
  # Name of a Secret with the key `secret`, which all nodes need to join. Without it, `helm install` creates one.
  existing: ""

tls:
  # Without TLS, the Ingress or another proxy has to serve HTTPS, and `settings` need its network in
  # `public.trusted_proxies`. Otherwise clients ask at an http:// address for their tokens.
  enabled: true
  # Further names and IP addresses at which clients reach the registry.
  names: []
  # Name of a Secret of the type kubernetes.io/tls with a certificate for these names. Without it, the CA of the
  # Portolan cluster issues the certificate.
  existingSecret: ""

encryption:
  # Name of a Secret whose entry `master-key` has the master key. `portolan cluster encryption set` then begins the
  # encryption at rest. The chart never creates this key, because all encrypted data is lost with it.
  existingSecret: ""

auth:
  # `enforce` demands a role for each request. With `open`, every client may push, pull and delete.
  mode: enforce

# Timing by the distance between the regions: lan, wan or global.
profile: wan

# Vulnerability scans; see docs/scanning.md.
scan:
  # An image with Trivy and `cp`, such as aquasec/trivy:0.70.0@sha256:…. Each pod copies the program from it.
  image: ""
  path: /usr/local/bin/trivy

# Other settings of docs/configuration.md, such as `storage.reserve_bytes: 10GiB`.
settings: {}

# Variables for other parts of the program, such as `RUST_LOG: debug` and `OTEL_EXPORTER_OTLP_ENDPOINT`.
environment: {}
# Further variables as Kubernetes lists them, for example with `valueFrom`.
extraEnv: []

serviceAccount:
  create: false
  # That of the release if the chart creates it, and else the default account.
  name: ""
  # Such as the cloud role for `portolan backup --machine-credentials`.
  annotations: {}

# For all objects and pods.
commonLabels: {}

# The values from here to `initContainers` also apply to the pod that checks the settings before an upgrade.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
# Their keys replace those of the chart, which meets the standard `restricted` as user 65532. `null` removes a key, such
# as `runAsUser`, `runAsGroup` and `fsGroup` on OpenShift.
podSecurityContext: {}
securityContext: {}
# For files such as `audit.ca`.
extraVolumes: []
extraVolumeMounts: []
initContainers: []

resources:
  requests:
    cpu: 250m
    memory: 512Mi

service:
  type: ClusterIP
  port: 5000
  # For the types NodePort and LoadBalancer; 0 lets Kubernetes choose.
  nodePort: 0
  annotations: {}

ingress:
  enabled: false
  className: ""
  host: ""
  # Name of a Secret with the certificate of the host.
  tlsSecret: ""
  # For ingress-nginx. The chart adds its `backend-protocol`, `service-upstream` and `proxy-request-buffering`.
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"

disruptionBudget:
  # Kubernetes evicts one pod at a time, over all regions.
  enabled: true

serviceMonitor:
  # For the Prometheus operator.
  enabled: false
  interval: 30s
  labels: {}

# For regions in other Kubernetes clusters.
peers:
  # The peer addresses of one node in each region, over all clusters. The list is the same everywhere.
  seeds: []
  # Address at which the other clusters reach a pod, such as $(POD_NAME).eu.example.org:7000.
  address: ""
