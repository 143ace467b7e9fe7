#!/usr/bin/env bash
# Makes the folder of a released version, beside this script, for the tests that hold later versions to it:
#
#   chaos-tests/released/record.sh COMMIT
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=deploy/env.sh
. deploy/env.sh
# shellcheck source=deploy/tools.sh
. deploy/tools.sh
commit="${1:?usage: record.sh COMMIT}"
need_build
prepare_build
mkdir -p "$tools" && install_trivy
build_released "$commit" || {
    echo "commit $commit is not in this clone, or does not build" >&2
    exit 1
}
folder="$PWD/chaos-tests/released/$commit"
mkdir -p "$folder/config"
git show "$commit:node/api/openapi.json" >"$folder/openapi.json"
git show "$commit:deploy/METRICS.md" >"$folder/METRICS.md"
PORTOLAN_BIN="$released" PORTOLAN_RELEASED_FOLDER="$folder" \
    cargo test --locked --workspace --features portolan-chaos-tests/s3-server \
    --test black_box -- --ignored --exact released::record
echo "$folder has data folders and descriptions. README.md beside it says what to add."
