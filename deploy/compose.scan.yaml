# Adds Trivy to the nodes of compose.yaml, from an image that has it in /usr/local/bin and has `cp`:
#
#   export TRIVY_IMAGE=aquasec/trivy:0.70.0@sha256:…
#   docker compose --file deploy/compose.yaml --file deploy/compose.scan.yaml up --detach --wait
#
# docs/scanning.md has the next steps.
x-scanner: &scanner
  depends_on:
    trivy:
      condition: service_completed_successfully
  environment:
    PORTOLAN_SCAN_TRIVY: /opt/trivy/trivy
    # On a kernel without Landlock, the nodes scan only with this line. Trivy can then read their keys.
    # PORTOLAN_SCAN_ALLOW_UNSANDBOXED: "true"
  volumes: ["trivy:/opt/trivy:ro"]

services:
  trivy:
    image: ${TRIVY_IMAGE:?set it to an image with Trivy, pinned by its digest}
    # A running scan may use the old file.
    entrypoint: [cp, -f, /usr/local/bin/trivy, /opt/trivy/trivy]
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    volumes: ["trivy:/opt/trivy"]

  eu-west: *scanner
  us-east: *scanner
  ap-south: *scanner

volumes:
  trivy:
