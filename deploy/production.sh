#!/usr/bin/env bash
# Runs a cluster as the manual installs it, on machines in namespaces of this one, until Ctrl-C. Needs root.
#
#   deploy/production.sh                 with a company's certificate for the name of the registry
#   deploy/production.sh cluster         with the CA of the cluster
#   deploy/production.sh intermediate    with a company's intermediate CA
#
# PORTOLAN_BIN names another program for the nodes. chaos-tests/TESTING.md describes the machines.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
if [[ ! ${1:-company} =~ ^(company|cluster|intermediate)$ ]] || [ "$(id -u)" -ne 0 ]; then
    sed -n '2,/^set /s/^# \{0,1\}//p' deploy/production.sh
    exit 2
fi
# shellcheck source=deploy/env.sh
. deploy/env.sh
# shellcheck source=deploy/tools.sh
. deploy/tools.sh
# shellcheck source=deploy/test-production.sh
. deploy/test-production.sh

need_build
need ip iproute2
need debootstrap debootstrap
prepare_build
install_current_debian

announce node "building Portolan"
cargo build --locked --workspace --bin portolan --bin portolan-production
PORTOLAN_CURRENT_DEBIAN="$current_debian" exec "$CARGO_TARGET_DIR/debug/portolan-production" "$@"
