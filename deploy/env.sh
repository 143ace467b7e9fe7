# Sourced by other scripts: installs what a build needs, and sets its output folder.
#
#   need COMMAND PACKAGE     adds a Debian package to the missing ones if its command is missing
#   need_build               does this for everything that a build needs; checks the Rust toolchain
#   prepare_rocksdb          compiles RocksDB; see rocksdb.sh. Install the packages first
#   install_packages         installs the missing packages, or prints the command for it
#   build_released COMMIT    builds portolan as it was at a commit, once, and sets $released to the binary
#   run_here COMMAND ...     runs a command that stops together with this script
#
# The build output is in CARGO_TARGET_DIR, by default ~/.cache/portolan/target, so that a second clone reuses the
# compiled RocksDB. Other programs of the tests are in ~/.cache/portolan/tools.

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$HOME/.cache/portolan/target}"
export CARGO_TERM_COLOR="${CARGO_TERM_COLOR:-auto}"
# Set for every build: cargo does not share crates between builds with and without it.
RUSTC_WORKSPACE_WRAPPER="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/rustc-tests.sh"
export RUSTC_WORKSPACE_WRAPPER
tools="$HOME/.cache/portolan/tools"
# On Debian, only root has the sbin folders in its path, and rustup adds its folder only at the next login. The tools
# come first because their versions are pinned.
export PATH="$tools:$PATH:/usr/local/sbin:/usr/sbin:/sbin:$HOME/.cargo/bin"

# shellcheck source=deploy/rocksdb.sh
. "$(dirname "${BASH_SOURCE[0]}")/rocksdb.sh"

missing_packages=()

# need COMMAND PACKAGE: adds PACKAGE to the missing ones if COMMAND is missing. With a slash, COMMAND is a file pattern.
need() {
    case "$1" in
        */*) if compgen -G "$1" >/dev/null; then return 0; fi ;;
        *) if command -v "$1" >/dev/null 2>&1; then return 0; fi ;;
    esac
    missing_packages+=("$2")
}

# can_install: whether this user can install packages.
can_install() {
    command -v apt-get >/dev/null 2>&1 && { [ "$(id -u)" -eq 0 ] || command -v sudo >/dev/null 2>&1; }
}

# install_packages: installs the missing packages, or ends the script.
install_packages() {
    if [ "${#missing_packages[@]}" -eq 0 ]; then return 0; fi
    if ! command -v apt-get >/dev/null 2>&1; then
        echo "This is not a Debian system. Install the programs of these Debian packages: ${missing_packages[*]}" >&2
        exit 1
    fi
    if ! can_install; then
        echo "Debian packages are missing, and sudo is not installed. Run this as root:" >&2
        echo "  apt-get install --no-install-recommends ${missing_packages[*]}" >&2
        echo "Then run this script again." >&2
        exit 1
    fi
    local as_root=()
    if [ "$(id -u)" -ne 0 ]; then as_root=(sudo); fi
    echo "== installing: ${missing_packages[*]}"
    # Without recommended packages, because the tests do not use them. RUNLEVEL=1 prevents that services start.
    if ! { "${as_root[@]}" apt-get update -qq &&
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 \
            apt-get install -y -qq --no-install-recommends "${missing_packages[@]}" >/dev/null; }; then
        echo "apt-get could not install: ${missing_packages[*]}" >&2
        exit 1
    fi
    missing_packages=()
}

# need_build: a Rust toolchain, a compiler for RocksDB, libclang for its bindings, and ccache for other target folders.
need_build() {
    local have=0
    if command -v rustc >/dev/null 2>&1 && command -v cargo >/dev/null 2>&1; then
        have="$(rustc --version | sed -nE 's/^rustc 1\.([0-9]+)\..*/\1/p')"
    fi
    if [ "${have:-0}" -lt 90 ]; then
        echo "Portolan needs Rust 1.90 or newer; found: $(rustc --version 2>/dev/null || echo none)." >&2
        echo "Install it from https://rustup.rs, or run \`rustup update stable\`. Then run this script again." >&2
        exit 1
    fi
    need g++ g++
    need make make
    need clang clang
    need '/usr/lib/llvm-*/lib/libclang*.so*' libclang-dev
    need ccache ccache
    export CC="${CC:-ccache gcc}" CXX="${CXX:-ccache g++}"
}

# need_component COMMAND COMPONENT: installs a component of the Rust toolchain if it is missing.
need_component() {
    if cargo "$1" --version >/dev/null 2>&1; then return 0; fi
    if ! command -v rustup >/dev/null 2>&1; then
        echo "cargo $1 is missing; install $2 for your Rust toolchain." >&2
        exit 1
    fi
    echo "== installing: $2 (rustup)"
    rustup component add "$2" || exit 1
}

# build_released COMMIT: builds portolan from the history of this clone into the cache, once, and sets $released to the
# binary. Returns 1 if the clone lacks the commit, for example because it is shallow, and 2 if the build fails. Uses the
# compiled dependencies in $CARGO_TARGET_DIR, and replaces the binary there: build the current version afterwards.
build_released() {
    local folder="$HOME/.cache/portolan/released/$1" crate quick
    released="$folder/portolan"
    if [ -x "$released" ]; then return 0; fi
    git cat-file -e "$1^{commit}" 2>/dev/null || return 1
    # Its dependencies with today's settings, so that they are compiled already. Its own crates without optimization,
    # because that takes most of the time of a build.
    quick=(--config profile.release.codegen-units=1 --config profile.release.debug=false)
    for crate in portolan portolan-{proto,oci,meta,store,trace,sabotage,peer,auth,consensus,replication,registry,api}; do
        quick+=(--config "profile.release.package.$crate.opt-level=0")
    done
    rm -rf "$folder" && mkdir -p "$folder/source" && git archive "$1" | tar -x -C "$folder/source" &&
        # As a dependency of a test, because RocksDB is compiled already for the features that this selects.
        (cd "$folder/source" && rm .cargo/config.toml && CARGO_INCREMENTAL=0 cargo "${quick[@]}" test --release --locked --no-run \
            -p portolan -p portolan-chaos-tests --test it) &&
        cp "$CARGO_TARGET_DIR/release/portolan" "$released.new" && mv "$released.new" "$released" || return 2
    rm -rf "$folder/source"
}

# run_here COMMAND ...: runs a command until its end, and passes on SIGTERM and SIGHUP. The terminal sends Ctrl-C.
run_here() {
    "$@" <&0 &
    local pid=$! status=0
    trap : INT
    trap 'kill -TERM '"$pid"' 2>/dev/null || true' TERM HUP
    wait "$pid" || status=$?
    while kill -0 "$pid" 2>/dev/null; do
        status=0
        wait "$pid" || status=$?
    done
    trap - INT TERM HUP
    return "$status"
}
