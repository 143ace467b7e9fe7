#!/usr/bin/env bash
# Runs every check of the project and prints one summary: formatting, lints, unit tests, and black-box tests with real
# clusters and clients. Installs what it needs on a bare Debian machine.
#
#   deploy/test.sh                 everything
#   deploy/test.sh format lint     only these steps: format lint demo unit chaos faults upgrade
#                                  packages clients conformance
#   deploy/test.sh soak            long runs, which are not part of everything
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
# shellcheck source=deploy/env.sh
. deploy/env.sh
# shellcheck source=deploy/tools.sh
. deploy/tools.sh
# shellcheck source=deploy/test-debian.sh
. deploy/test-debian.sh
# shellcheck source=deploy/test-kubernetes.sh
. deploy/test-kubernetes.sh

everything=(format lint demo unit chaos faults upgrade packages clients conformance)
steps=("$@")
[ "${#steps[@]}" -eq 0 ] && steps=("${everything[@]}")
for name in "${steps[@]}"; do
    case " ${everything[*]} soak " in
        *" $name "*) ;;
        *) echo "unknown step: $name; the steps are: ${everything[*]} soak" >&2; exit 2 ;;
    esac
done
wants() { case " ${steps[*]} " in *" $1 "*) ;; *) return 1 ;; esac }

need_build
need ip iproute2
if [ "${steps[*]}" != conformance ]; then
    need busybox busybox-static
    need skopeo skopeo
    need dockerd docker.io
    need podman podman
    need buildah buildah
    need ctr containerd
    need debootstrap debootstrap
    need dpkg-shlibdeps dpkg-dev
    need iptables iptables
    need /usr/lib/cni/bridge containernetworking-plugins
    need nginx nginx
    need prometheus prometheus
    need slapd slapd
    need ldapadd ldap-utils
    need htpasswd apache2-utils
    need chromium-headless-shell chromium-headless-shell
    need chromedriver chromium-driver
    # Without a font, the pictures of pages have boxes instead of letters.
    need "/usr/share/fonts/truetype/*/*.ttf" fonts-dejavu-core
fi
need openssl openssl
need "/usr/lib/*/faketime/libfaketimeMT.so.1" libfaketime
need curl curl
need haproxy haproxy
python3 -c 'import ensurepip' 2>/dev/null || missing_packages+=(python3-venv)
install_packages
prepare_rocksdb
mkdir -p "$tools"
install_nextest
install_schemathesis
install_axe
if wants clients; then install_helm; fi
need_component fmt rustfmt
need_component clippy clippy

logs="$(mktemp -d -t portolan-test.XXXXXX)"
# Ctrl-C does not reach programs that the script runs in the background.
trap 'trap - TERM; kill -TERM 0' INT
rows=() failed=0

# step NAME COMMAND...: runs a command and adds a line to the summary.
step() {
    local name=$1 started=$SECONDS status result=ok tests
    shift
    echo "== $name"
    "$@" 2>&1 | tee "$logs/$name.log"
    status=${PIPESTATUS[0]}
    tests="$(sed -nE 's/^ *Summary \[[^]]*\] (.*)/\1/p' "$logs/$name.log" | tail -1)"
    if [ "$status" -ne 0 ]; then result=FAIL failed=$((failed + 1)); fi
    rows+=("$(printf '%-12s %-4s %5ds  %s' "$name" "$result" $((SECONDS - started)) "$tests")")
    return "$status"
}

# Compiles all tests, which checks all code: see rustc-tests.sh. Cargo repeats the warnings of what is compiled already. The
# fuzz targets are a workspace of their own, which nothing else compiles.
run_lint() {
    cargo nextest run --release --locked --workspace --no-run --color never 2>&1 | tee "$logs/compile.log"
    [ "${PIPESTATUS[0]}" -eq 0 ] && ! grep -q '^warning' "$logs/compile.log" &&
        cargo clippy --release --locked --manifest-path node/oci/fuzz/Cargo.toml -- -D warnings
}

# A clone may lack the history.
prepare_upgrade() {
    build_released e2c0929
    case $? in
        0) ;;
        1) echo "skipped: upgrade (the history of this clone lacks the released commit)" ;;
        *) return 1 ;;
    esac
}

# Modules of tests that install Portolan from its packages.
installed='compose|kubernetes|packages'

# The tests of a step, as a filter of the test runner.
filter_of() {
    case $1 in
        demo) echo 'binary(black_box) and test(=dev::the_demo_shows_the_loss_of_a_region)' ;;
        unit) echo 'not binary(black_box)' ;;
        chaos) echo "binary(black_box) and not test(/^($installed|clients|conformance|scenarios|sign_in|upgrade)::/)" ;;
        faults) echo 'binary(black_box) and test(/^scenarios::/)' ;;
        # Both need programs that this script builds.
        clients) echo 'binary(black_box) and test(/^(clients|sign_in)::/)' ;;
        packages) echo "binary(black_box) and test(/^($installed)::/)" ;;
        upgrade | conformance) echo "binary(black_box) and test(/^$1::/)" ;;
    esac
}

# Without the packages, only a client needs one of them.
install_systems() {
    install_debian
    if wants packages; then install_compose; install_kubernetes; fi
}

# await_systems PID: waits for the systems on which tests install Portolan, and names them for the tests.
await_systems() {
    raise_priority "$1"
    wait "$1"
    cat "$logs/systems.log"
    if [ -d "$debian_root" ]; then export PORTOLAN_DEBIAN_ROOT="$debian_root"; fi
    if [ -d "$kubernetes" ]; then export PORTOLAN_KUBERNETES="$kubernetes"; fi
}

# run_tests NAME STEP...: all tests of these steps at the same time, because most of a black-box test is waiting.
run_tests() {
    local name=$1 filter='' part
    shift
    for part in "$@"; do filter+="${filter:+ or }($(filter_of "$part"))"; done
    [ -n "$filter" ] || return 0
    step "$name" cargo nextest run --release --locked --workspace -E "$filter"
    mv target/nextest/default/junit.xml "$logs/$name.xml"
}

# raise_priority PID: lets a process that used only idle processors compete for them, with its descendants.
raise_priority() {
    local child
    chrt --all-tasks --other --pid 0 "$1" 2>/dev/null
    for child in $(pgrep --parent "$1"); do raise_priority "$child"; done
}

run_soak() {
    PORTOLAN_CHAOS_KILLS=500 cargo nextest run --release --locked --workspace --profile soak \
        -E 'binary(black_box) and test(/^(forgetting|kill_loop|snapshot)::/)' &&
        cargo nextest run --release --locked --workspace --profile soak --run-ignored only \
            -E 'test(/in_larger_worlds$/)' &&
        "$CARGO_TARGET_DIR/release/portolan-chaos" --report "$CARGO_TARGET_DIR/chaos-reports" soak --for 1h
}

# Only the conformance suites can test another binary.
[ "${steps[*]}" = conformance ] && [ -n "${PORTOLAN_BIN:-}" ] || PORTOLAN_BIN="$CARGO_TARGET_DIR/release/portolan"
export PORTOLAN_BIN
export PORTOLAN_REPORTS="${PORTOLAN_REPORTS:-$CARGO_TARGET_DIR/conformance}"
together=() after=()
for name in "${steps[@]}"; do
    case $name in
        format) step format cargo fmt --all --check ;;
        clients | conformance) after+=("$name") ;;
        *) together+=("$name") ;;
    esac
done

if [ "${#together[@]}" -gt 0 ] || [ "${#after[@]}" -gt 0 ]; then
    # Clients and suites are built while the other tests wait: only on processors that nothing else uses.
    building=
    if [ "${#after[@]}" -gt 0 ]; then
        if need_go_programs "${after[@]}"; then
            { chrt --idle --pid 0 "$BASHPID"; install_go_programs; } >"$logs/go.log" 2>&1 &
            building=$!
        else
            together+=("${after[@]}")
            after=()
        fi
    fi
    # The same for the systems on which tests install Portolan.
    systems=
    if wants packages || wants clients; then
        { chrt --idle --pid 0 "$BASHPID"; install_systems; } >"$logs/systems.log" 2>&1 &
        systems=$!
    fi
    if wants upgrade && step released prepare_upgrade; then
        # A step runs in a subshell, which could not set this.
        export PORTOLAN_RELEASED_BIN="$HOME/.cache/portolan/released/e2c0929/portolan"
    fi
    if step build cargo build --release --locked -p portolan -p portolan-sabotaged; then
        wants lint && step lint run_lint
        wants soak && step soak run_soak
        for name in lint soak; do together=("${together[@]/#$name/}"); done
        if wants packages && step packages deploy/package.sh --binary "$PORTOLAN_BIN"; then
            export PORTOLAN_PACKAGES="$CARGO_TARGET_DIR/packages"
        fi
        if [ -n "$systems" ]; then await_systems "$systems"; fi
        # shellcheck disable=SC2068 # without the empty ones
        run_tests tests ${together[@]}
        if [ -n "$building" ]; then
            raise_priority "$building"
            wait "$building"
            cat "$logs/go.log"
            run_tests clients "${after[@]}"
        fi
    fi
fi

echo
wants conformance && cat "$PORTOLAN_REPORTS"/*/counts.txt 2>/dev/null
results=("$logs"/*.xml)
if [ -e "${results[0]}" ]; then
    echo
    echo "slowest tests:"
    sed -nE 's/^ *<testcase name="([^"]*)".* time="([0-9.]*)".*/\2 s  \1/p' "${results[@]}" | sort -rn | head -10
    grep -hoP '(^|>)\Kskipped: [^<]*' "${results[@]}"
fi
grep -hE '^ +(FLAKY|FAIL|TIMEOUT|SIGTERM|ABORT) ' "$logs"/*.log | sort -u
echo
echo "step        result time  tests"
printf '%s\n' "${rows[@]}"
if [ "$failed" -ne 0 ]; then
    echo "logs: $logs"
    exit 1
fi
rm -rf "$logs"
