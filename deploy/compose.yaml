# Three regions on this machine, with HTTPS and access control:
#
#   docker compose --file deploy/compose.yaml up --detach --wait
#   docker compose --file deploy/compose.yaml exec eu-west portolan user add admin --role admin
#
# The second command prints the secret with which the admin signs in. docs/containers.md has the next steps.
name: portolan

x-node: &node
  image: ${PORTOLAN_IMAGE:-portolan:0.6.0}
  depends_on:
    secret:
      condition: service_completed_successfully
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # A node first tells load balancers that it stops, and then finishes the pulls and uploads that advance.
  stop_grace_period: 10m
  healthcheck:
    interval: 2s

x-environment: &environment
  # All nodes have the same secret and the same list. One of them creates the cluster.
  PORTOLAN_CLUSTER_SECRET_FILE: /run/portolan/secret
  PORTOLAN_PEER_SEEDS: '["eu-west:7000", "us-east:7000", "ap-south:7000"]'
  PORTOLAN_PUBLIC_TLS_NAMES: '["localhost"]'
  PORTOLAN_AUTH_MODE: enforce
  # For commands in the containers.
  PORTOLAN_SERVER: https://localhost:5000
  PORTOLAN_CA: /var/lib/portolan/trust/ca.pem

services:
  secret:
    image: ${PORTOLAN_IMAGE:-portolan:0.6.0}
    command: cluster secret --file /run/portolan/secret
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    volumes: ["secret:/run/portolan"]

  eu-west:
    <<: *node
    environment:
      <<: *environment
      PORTOLAN_NODE_NAME: eu-west-1
      PORTOLAN_NODE_REGION: eu-west
      PORTOLAN_PEER_ADVERTISE: eu-west:7000
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["eu-west:/var/lib/portolan", "secret:/run/portolan:ro"]

  us-east:
    <<: *node
    environment:
      <<: *environment
      PORTOLAN_NODE_NAME: us-east-1
      PORTOLAN_NODE_REGION: us-east
      PORTOLAN_PEER_ADVERTISE: us-east:7000
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["us-east:/var/lib/portolan", "secret:/run/portolan:ro"]

  ap-south:
    <<: *node
    environment:
      <<: *environment
      PORTOLAN_NODE_NAME: ap-south-1
      PORTOLAN_NODE_REGION: ap-south
      PORTOLAN_PEER_ADVERTISE: ap-south:7000
    ports: ["127.0.0.1:5003:5000"]
    volumes: ["ap-south:/var/lib/portolan", "secret:/run/portolan:ro"]

volumes:
  secret:
  eu-west:
  us-east:
  ap-south:
