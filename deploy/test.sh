#!/usr/bin/env bash
# Runs the tests of the project and prints one summary. Installs what it needs on a bare Debian machine.
#
#   deploy/test.sh                 the tests of the product, and the demo: product demo
#   deploy/test.sh checks          what a contributor runs in addition: format lint workspace smoke
#   deploy/test.sh full            both, libraries fuzz slow, and with the optimized build: chaos faults upgrade
#                                  packages clients production conformance
#   deploy/test.sh platforms       builds and tests the packages for arm64 and for glibc 2.28; not part of full
#   deploy/test.sh format lint     only these steps; there are also unit (product and workspace), and soak for long runs
#   deploy/test.sh setup           only installs, so that plain cargo and editors share the build of this script
#   deploy/test.sh setup checks    only installs, also the programs of the checks
#
# A skipped test fails the run, unless PORTOLAN_ALLOW_SKIP names it. Without micromamba, the checks skip two tests, and
# say so first. chaos-tests/TESTING.md describes the steps.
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
# shellcheck source=deploy/test-platforms.sh
. deploy/test-platforms.sh
# shellcheck source=deploy/test-production.sh
. deploy/test-production.sh

default=(product demo)
checks=(format lint workspace smoke)
optimized=(chaos faults upgrade packages clients production conformance)
full=("${default[@]}" "${checks[@]}" libraries fuzz slow "${optimized[@]}")
steps=()
for name in "$@"; do
    if [ "$name" = --help ] || [ "$name" = -h ]; then
        sed -n '2,/^set /s/^# \{0,1\}//p' deploy/test.sh
        exit 0
    elif [ "$name" = full ]; then
        steps+=("${full[@]}")
    elif [ "$name" = checks ]; then
        steps+=("${checks[@]}")
    elif [ "$name" = unit ]; then
        steps+=(product workspace)
    elif [[ " ${full[*]} platforms soak setup " = *" $name "* ]]; then
        steps+=("$name")
    else
        echo "unknown step: $name; use setup, checks, full, or some of: ${full[*]} unit platforms soak" >&2
        exit 2
    fi
done
[ "${#steps[@]}" -eq 0 ] && steps=("${default[@]}")

# wants STEP...: whether one of these steps is selected.
wants() {
    local name
    for name in "$@"; do [[ " ${steps[*]} " = *" $name "* ]] && return 0; done
    return 1
}

# The steps that need the test programs of the whole workspace, and not only those of the product.
wants_workspace() { wants workspace smoke slow platforms soak "${optimized[@]}"; }

# The steps that need more programs than the checks.
wants_all_programs() { wants chaos faults packages clients; }

need_black_box_programs() {
    if wants chaos faults packages clients production conformance soak; then
        announce_skips full
    elif wants smoke; then
        announce_skips checks
    fi
    need ip iproute2
    need pgrep procps
    need busybox busybox-static
    need skopeo skopeo
    need "/usr/lib/*/faketime/libfaketimeMT.so.1" libfaketime
    need "/usr/lib/*/libeatmydata.so" libeatmydata1
    need curl curl
    need strace strace
    need haproxy haproxy
    need /usr/bin/jsonschema python3-jsonschema
    need /usr/lib/python3/dist-packages/cryptography/__init__.py python3-cryptography
    python3 -c 'import ensurepip' 2>/dev/null || missing_packages+=(python3-venv)
    if wants platforms; then need_platform_programs; fi
    if wants soak; then need iptables iptables; fi
    if wants production; then need debootstrap debootstrap; need mvn maven; fi
    if wants_all_programs; then
        need dockerd docker.io
        need podman podman
        need buildah buildah
        need ctr containerd
        need debootstrap debootstrap
        need dpkg-shlibdeps dpkg-dev
        need iptables iptables
        need /usr/lib/cni/bridge containernetworking-plugins
        need prometheus prometheus
        need slapd slapd
        need docker-registry docker-registry
        need webhook webhook
        need "/usr/lib/$(uname -m)-linux-gnu/rsyslog/lmnsd_gtls.so" rsyslog-gnutls
        need jq jq
        need ldapadd ldap-utils
        need htpasswd apache2-utils
        need chromium-headless-shell chromium-headless-shell
        need chromedriver chromium-driver
        # Without a font, the pictures of pages have boxes instead of letters.
        need "/usr/share/fonts/truetype/*/*.ttf" fonts-dejavu-core
    fi
}

set_up() {
    need_build
    need openssl openssl
    if wants_workspace; then need_black_box_programs; fi
    prepare_build

    mkdir -p "$tools"
    if wants product || wants_workspace; then install_nextest; fi
    if wants format; then need_component fmt rustfmt; fi
    if wants lint fuzz; then need_component clippy clippy; fi
    if wants chaos; then install_python schemathesis; install_axe; install_azurite; install_seaweedfs; fi
    if wants libraries; then install_deny; fi
    if wants platforms; then install_platform_programs; fi
    if wants smoke chaos packages platforms clients production soak; then install_trivy; fi
    if wants smoke chaos faults clients production conformance soak; then install_minio; fi
    if wants production; then install_production; install_kubernetes; fi
    if wants clients; then install_helm; install_packaged_clients; install_python receivers; install_go_servers; fi
    # In a subshell, so that the variables for Go do not reach other builds.
    if wants smoke conformance; then (need_go_programs conformance && install_go_programs); fi
}

# step NAME COMMAND...: runs a command and adds a line to the summary.
step() {
    local name=$1 started=$SECONDS status result=ok tests
    shift
    announce "$name"
    "$@" 2>&1 | tee "$logs/$name.log"
    status=${PIPESTATUS[0]}
    # The test runner counts the tests of other steps as skipped.
    tests="$(sed -nE 's/, [0-9]+ skipped$//; s/^ *Summary \[[^]]*\] (.*)/\1/p' "$logs/$name.log" | tail -1)"
    if [ "$status" -ne 0 ]; then result=FAIL failed=$((failed + 1)); fi
    rows+=("$(printf '%-12s %-4s %5ds  %s' "$name" "$result" $((SECONDS - started)) "$tests")")
    return "$status"
}

# The test programs. They always have the quick build, also if the node that they test is optimized.
# `--tests` and `--all-targets` would omit the black-box tests, and `--bins` would add programs without tests.
workspace=(--locked --workspace)
if wants chaos upgrade; then workspace+=(--features portolan-chaos-tests/s3-server); fi
targets=(--locked --lib --test '*')
if wants_workspace; then targets=("${workspace[@]}" --lib --bin portolan-tag-writer --test '*'); fi

# Without `-D warnings`, because clippy would check all crates again after a plain `cargo clippy`. Cargo repeats the
# warnings of the crates that are checked already.
run_lint() {
    local clippy=(cargo clippy "${workspace[@]}" --color never)
    { "${clippy[@]}" --all-targets && "${clippy[@]}" --test black_box; } 2>&1 | tee "$logs/clippy.txt" &&
        ! grep -q '^warning' "$logs/clippy.txt"
}

build_product() {
    cargo build --locked -p portolan || return
    if wants product || wants_workspace; then cargo nextest run --locked --lib --test '*' --no-run; fi
}

build_quick() {
    step build build_product || return
    if wants_workspace; then step build-all cargo nextest run "${targets[@]}" --no-run; fi
}

# On other ports than those of `deploy/demo.sh --keep`, whose cluster may still be running.
run_demo() { "$CARGO_TARGET_DIR/debug/portolan" dev --demo --data "$logs/demo" --base-port 15001; }

# Without the history of the project, the tests of the upgrade report a skip.
build_releases() {
    local folder
    for folder in chaos-tests/released/*/; do
        build_released "$(basename "$folder")"
        [ $? -le 1 ] || return 1
    done
}

# Modules of tests that install Portolan from its packages.
installed='compose|kubernetes|packages'

# The crates that `portolan` consists of, without those tests in `oci` that check the sources and the scripts.
product_tests='deps(=portolan) and not package(/^portolan-(features|signing-fixtures|testing)$/)'
product_tests+=' and not (binary_id(portolan-oci::it) and test(/^(setup|shared_build|skips|tidy)::/))'

# The tests of a step, as a filter of the test runner.
filter_of() {
    case $1 in
        product) echo "$product_tests" ;;
        workspace) echo "not binary(black_box) and not ($product_tests)" ;;
        # The profile `quick` of .config/nextest.toml selects them.
        smoke) echo 'binary(black_box)' ;;
        chaos) echo "binary(black_box) and not test(/^($installed|clients|conformance|platforms|production|scenarios|sign_in|upgrade)::/)" ;;
        faults) echo 'binary(black_box) and test(/^scenarios::/)' ;;
        # Both need programs that this script builds.
        clients) echo 'binary(black_box) and test(/^(clients|sign_in)::/)' ;;
        packages) echo "binary(black_box) and test(/^($installed)::/)" ;;
        # Those tests of `packages` run again, because these packages have another program.
        platforms) echo 'binary(black_box) and test(/^(platforms|packages::(demo|image|service))::/)' ;;
        upgrade | production | conformance) echo "binary(black_box) and test(/^$1::/)" ;;
    esac
}

# run_tests NAME PROFILE OPTION...: a step with the test runner. Keeps its report, which names the skipped tests.
run_tests() {
    local name=$1 profile=$2
    shift 2
    rm -f "target/nextest/$profile/junit.xml"
    step "$name" cargo nextest run "${targets[@]}" --profile "$profile" "$@"
    mv "target/nextest/$profile/junit.xml" "$logs/$name.xml" || failed=$((failed + 1))
}

# run_together NAME PROFILE STEP...: the selected ones of these steps at the same time, because most of a black-box test
# is waiting.
run_together() {
    local name=$1 profile=$2 filter='' part
    shift 2
    for part in "$@"; do wants "$part" && filter+="${filter:+ or }($(filter_of "$part"))"; done
    if [ -n "$filter" ]; then run_tests "$name" "$profile" -E "$filter"; fi
}

# Without the packages, only a client needs one of them.
install_systems() {
    install_debian
    if wants packages; then install_compose; install_kubernetes; fi
}

declare -A background

# start_idle FUNCTION: runs it in the background, only on processors that nothing else uses.
start_idle() {
    { chrt --idle --pid 0 "$BASHPID"; "$1"; } >"$logs/$1.log" 2>&1 &
    background[$1]=$!
}

# finish_idle FUNCTION: waits for it, if it was started.
finish_idle() {
    [ -n "${background[$1]:-}" ] || return 0
    raise_priority "${background[$1]}"
    wait "${background[$1]}"
    cat "$logs/$1.log"
}

# raise_priority PID: lets a process that used only idle processors compete for them, with its descendants.
raise_priority() {
    local child
    chrt --all-tasks --other --pid 0 "$1" 2>/dev/null
    for child in $(pgrep --parent "$1"); do raise_priority "$child"; done
}

test_quick_build() {
    local name=checks
    if wants product; then name=tests; fi
    PORTOLAN_BIN="$CARGO_TARGET_DIR/debug/portolan" PORTOLAN_CHAOS_KILLS="${PORTOLAN_CHAOS_KILLS:-5}" \
        run_together "$name" quick product workspace smoke
    if wants demo; then step demo run_demo; fi
    if wants slow; then
        run_tests slow default --run-ignored only -E 'not binary(black_box) and not test(/in_larger_worlds$/)'
    fi
}

test_optimized_build() {
    if wants clients && need_go_programs clients; then start_idle install_go_programs; fi
    if wants packages clients; then start_idle install_systems; fi
    # Only the conformance suites can test another binary.
    if [ "${steps[*]}" != conformance ] || [ -z "${PORTOLAN_BIN:-}" ]; then
        export PORTOLAN_BIN="$CARGO_TARGET_DIR/release/portolan"
        step optimize cargo build --release --locked -p portolan -p portolan-sabotaged || return
    fi
    if wants packages && step packages deploy/package.sh --binary "$PORTOLAN_BIN"; then
        export PORTOLAN_PACKAGES="$CARGO_TARGET_DIR/packages"
    fi
    finish_idle install_systems
    if [ -d "$debian_root" ]; then export PORTOLAN_DEBIAN_ROOT="$debian_root"; fi
    if [ -d "$current_debian" ]; then export PORTOLAN_CURRENT_DEBIAN="$current_debian"; fi
    if [ -d "$kubernetes" ]; then export PORTOLAN_KUBERNETES="$kubernetes"; fi
    if [ -z "${background[install_go_programs]:-}" ]; then
        run_together black-box default "${optimized[@]}"
    else
        # The clients are built while the other tests wait.
        run_together black-box default "${optimized[@]/clients/}"
        finish_idle install_go_programs
        run_together clients default clients
    fi
    if wants soak; then run_soak; fi
}

run_soak() {
    PORTOLAN_CHAOS_KILLS=500 run_tests kills soak -E 'binary(black_box) and test(/^(forgetting|kill_loop|snapshot)::/)'
    run_tests model soak --run-ignored only -E 'test(/in_larger_worlds$/)'
    step soak "$CARGO_TARGET_DIR/debug/portolan-chaos" --report "$CARGO_TARGET_DIR/chaos-reports" soak --for 1h
    step together "$CARGO_TARGET_DIR/debug/portolan-chaos" --report "$CARGO_TARGET_DIR/chaos-reports" \
        run together --for 1h
    step steady "$CARGO_TARGET_DIR/debug/portolan-chaos" --report "$CARGO_TARGET_DIR/chaos-reports" run steady
}

print_summary() {
    local results=("$logs"/*.xml)
    echo
    find "$PORTOLAN_REPORTS" -name counts.txt -newer "$logs/started" -exec cat {} + 2>/dev/null | sort
    if [ -e "${results[0]}" ]; then
        echo
        echo "slowest tests:"
        sed -nE 's/^ *<testcase name="([^"]*)".* time="([0-9.]*)".*/\2 s  \1/p' "${results[@]}" | sort -rn | head -10
        echo
        step skips deploy/test-skips.sh "${results[@]}"
        if [ -n "$announced_skips" ]; then echo "$announced_skips"; fi
    fi
    grep -hE '^ +(TRY [0-9]+ )?(FLAKY|FAIL|TIMEOUT|TMT|SIGTERM|ABORT) ' "$logs"/*.log | sort -u
    echo
    echo "step        result time  tests"
    printf '%s\n' "${rows[@]}"
    printf '%-17s %5ds\n' total "$SECONDS"
}

if wants setup; then
    missing_report="$(mktemp -t portolan-setup.XXXXXX)"
    trap 'rm -f "$missing_report"' EXIT
    set_up
    finish_setup
    exit
fi

set_up
logs="$(mktemp -d -t portolan-test.XXXXXX)"
touch "$logs/started"
# Ctrl-C does not reach programs that the script runs in the background.
trap 'trap - TERM; kill -TERM 0' INT
rows=("$(printf '%-12s %-4s %5ds' setup ok "$SECONDS")") failed=0
export PORTOLAN_REPORTS="${PORTOLAN_REPORTS:-$CARGO_TARGET_DIR/conformance}" PORTOLAN_RELEASED_BINARIES="$releases"

if wants format; then step format cargo fmt --all --check; fi
if wants lint; then step lint run_lint; fi
if wants libraries; then step libraries "$tools/deny/bin/cargo-deny" --locked -L error check bans licenses sources; fi
# The fuzz targets are a workspace of their own, which nothing else compiles.
if wants fuzz; then step fuzz cargo clippy --locked --manifest-path node/oci/fuzz/Cargo.toml -- -D warnings; fi
if wants chaos upgrade clients production; then step released build_releases; fi
if { wants product demo || wants_workspace; } && build_quick; then
    test_quick_build
    if wants soak "${optimized[@]}"; then test_optimized_build; fi
    if wants platforms; then test_platforms; fi
fi

print_summary
if [ "$failed" -ne 0 ]; then
    echo "logs: $logs"
    exit 1
fi
rm -rf "$logs"
