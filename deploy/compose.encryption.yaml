# Gives the nodes of compose.yaml a master key. They run as the user 65532, which must be able to read the file:
#
#   export MASTER_KEY_FILE=/etc/portolan/master.key
#   docker compose --file deploy/compose.yaml --file deploy/compose.encryption.yaml up --detach --wait
#
# docs/encryption.md has the next steps.
x-node: &node
  environment:
    PORTOLAN_ENCRYPTION_KEY_FILE: /run/secrets/master-key
  secrets: [master-key]

services:
  eu-west: *node
  us-east: *node
  ap-south: *node

secrets:
  master-key:
    file: ${MASTER_KEY_FILE:?set it to the absolute path of the master key}
