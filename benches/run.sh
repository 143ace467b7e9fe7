#!/usr/bin/env bash
# Measures Portolan on this machine, and Debian's docker-registry for comparison.
#
#   benches/run.sh                     every scenario
#   benches/run.sh start failover      only these, of: start memory transfer failover bucket model small-site
#   benches/run.sh --json FILE ...     write the results as JSON too
set -euo pipefail
# shellcheck source=benches/measure.sh
. "$(dirname "${BASH_SOURCE[0]}")/measure.sh"
# shellcheck source=deploy/tools.sh
. deploy/tools.sh
need docker-registry docker-registry
mkdir -p "$tools"
install_minio
if [ $# -eq 0 ] || [[ " $* " = *" model "* ]]; then install_go_servers; fi
measure portolan-bench "$@"
