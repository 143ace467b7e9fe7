#!/usr/bin/env bash
# Lists the skipped tests in reports of the test runner, and fails unless each skip is allowed.
#
#   deploy/test-skips.sh JUNIT-FILE...
#
# A test that cannot run prints `skipped: NAME (REASON)` and passes. PORTOLAN_ALLOW_SKIP has texts with commas between
# them, and allows each skip whose line contains one.
set -uo pipefail

# Limits of supported platforms, which the test script cannot remove.
allowed=("requires Linux 5.12")
IFS=, read -ra named <<<"${PORTOLAN_ALLOW_SKIP:-}"
for text in "${named[@]}"; do
    read -r text <<<"$text"
    if [ -n "$text" ]; then allowed+=("$text"); fi
done

skips="$(grep -ahoP '(^|>)\Kskipped: [^<]*' "$@")"
case $? in
    0) ;;
    1) echo "no test was skipped"; exit 0 ;;
    *) exit 1 ;;
esac
status=0
while read -r skip; do
    if grep -qF "${allowed[@]/#/--regexp=}" <<<"$skip"; then
        echo "$skip: allowed"
    else
        echo "$skip: NOT ALLOWED"
        status=1
    fi
done < <(sort -u <<<"$skips")
if [ "$status" -ne 0 ]; then
    echo "Remove the cause of these skips, or allow them by a part of their line: PORTOLAN_ALLOW_SKIP='requires root,helm'"
fi
exit "$status"
