apiVersion: v2
name: portolan
description: Container registry that replicates images between regions
type: application
version: 0.6.0
appVersion: 0.6.0
# Since this version, Services use pods that are stopping if there are no others, as during an upgrade.
kubeVersion: ">=1.26.0-0"
