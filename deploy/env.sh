# Sourced by other scripts: installs what a build needs, and sets its output folder.
#
#   announce STEP [TITLE]    prints the title of a step, with its usual minutes if it is a long one
#   need COMMAND PACKAGE     adds a Debian package to the missing ones if its command is missing
#   need_build               does this for everything that a build needs; checks the Rust toolchain
#   install_packages         installs the missing packages, or prints the command for it
#   prepare_build            installs them, compiles RocksDB (see rocksdb.sh), and writes .cargo/config.toml
#   build_released COMMIT    builds portolan as it was at a commit, once, and sets $released to the binary
#   run_here COMMAND ...     runs a command that stops together with this script
#
# The build output is in CARGO_TARGET_DIR, by default ~/.cache/portolan/target, so that a second clone reuses the
# compiled RocksDB. Other programs of the tests are in ~/.cache/portolan/tools.

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$HOME/.cache/portolan/target}"
export CARGO_TERM_COLOR="${CARGO_TERM_COLOR:-auto}"
checkout="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)"
export RUSTC_WORKSPACE_WRAPPER="$checkout/deploy/rustc.sh"
# Clippy replaces the wrapper, but checks the crates again if this differs from its last run.
export CLIPPY_CONF_DIR="$checkout"
# The allocator of rustc uses huge pages and keeps its freed memory, which saves most of its page faults.
export MALLOC_CONF="${MALLOC_CONF-thp:always,metadata_thp:always,dirty_decay_ms:-1}"
tools="$HOME/.cache/portolan/tools"
releases="$HOME/.cache/portolan/released"
# On Debian, only root has the sbin folders in its path, and rustup adds its folder only at the next login. The tools
# come first because their versions are pinned.
export PATH="$tools:$PATH:/usr/local/sbin:/usr/sbin:/sbin:$HOME/.cargo/bin"

# shellcheck source=deploy/rocksdb.sh
. "$(dirname "${BASH_SOURCE[0]}")/rocksdb.sh"

# Minutes of the long steps on two cores, with empty caches.
declare -A usual_minutes=(
    [apt]=1 [rocksdb]=3 [node]=8 [nextest]=3 [build]=4 [tests]=9 [lint]=6 [build-all]=3 [checks]=6
    [forky]=3 [fuzz]=4 [released]=15 [slow]=3 [optimize]=33 [black-box]=55 [clients]=15 [cross-build]=45
)

announce() {
    local minutes="${usual_minutes[$1]:-}"
    echo "== ${2:-$1}${minutes:+ (about $minutes min in a first run on two cores)}"
}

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

# install_packages: installs the missing packages, or ends the script. Without apt-get it only lists them: they may be
# installed at other paths, and the compiler or a test names what is really missing.
install_packages() {
    if [ "${#missing_packages[@]}" -eq 0 ]; then return 0; fi
    if ! command -v apt-get >/dev/null 2>&1; then
        echo "This system has no apt-get, and the files of these Debian packages were not found: ${missing_packages[*]}" >&2
        echo "Continuing. If a step fails, install the corresponding packages of your distribution." >&2
        missing_packages=()
        return 0
    fi
    if ! can_install; then
        echo "Debian packages are missing, and sudo is not installed. Run this as root:" >&2
        echo "  apt-get install --no-install-recommends ${missing_packages[*]}" >&2
        echo "Then run this script again." >&2
        exit 1
    fi
    local as_root=()
    if [ "$(id -u)" -ne 0 ]; then as_root=(sudo); fi
    announce apt "installing: ${missing_packages[*]}"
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
    if [ "${have:-0}" -lt 100 ]; then
        echo "Portolan needs Rust 1.100 or newer; found: $(rustc --version 2>/dev/null || echo none)." >&2
        echo "Install it from https://rustup.rs, or run \`rustup update stable\`. Then run this script again." >&2
        exit 1
    fi
    need g++ g++
    need make make
    need clang clang
    need '/usr/lib/llvm-*/lib/libclang*.so*' libclang-dev
    need ccache ccache
    # Without apt-get, a missing ccache stays missing.
    if command -v ccache >/dev/null 2>&1 || command -v apt-get >/dev/null 2>&1; then
        export CC="${CC:-ccache gcc}" CXX="${CXX:-ccache g++}"
    fi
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

# toml_string TEXT: prints a text as a string of TOML.
toml_string() {
    local text=${1//\\/\\\\}
    printf '"%s"' "${text//\"/\\\"}"
}

# write_cargo_config: gives plain cargo and editors the settings of these scripts, so that all share one build.
write_cargo_config() {
    local file="$checkout/.cargo/config.toml" name
    local title='# Written by `deploy/test.sh setup` for this machine. Put your own settings into ~/.cargo/config.toml.'
    if [ -s "$file" ] && [ "$(head -n 1 "$file")" != "$title" ]; then
        echo "$file has other settings and stays unchanged; remove it to share one build with cargo" >&2
        return 0
    fi
    {
        echo "$title"
        echo "[build]"
        echo "target-dir = $(toml_string "$(realpath -m "$CARGO_TARGET_DIR")")"
        echo "rustc-workspace-wrapper = $(toml_string "$RUSTC_WORKSPACE_WRAPPER")"
        echo
        echo "[env]"
        for name in CC CXX CLIPPY_CONF_DIR MALLOC_CONF ROCKSDB_LIB_DIR ROCKSDB_STATIC; do
            if [ -n "${!name:-}" ]; then echo "$name = $(toml_string "${!name}")"; fi
        done
    } >"$file" || echo "cannot write $file; plain cargo commands will compile everything again" >&2
}

# prepare_build: call need_build first.
prepare_build() {
    install_packages
    prepare_rocksdb
    write_cargo_config
}

# build_released COMMIT: builds portolan from the history of this clone into the cache, once, and sets $released to the
# binary. Returns 1 if the clone lacks the commit, for example because it is shallow, and 2 if the build fails. Uses the
# compiled libraries in $CARGO_TARGET_DIR, and replaces the binary there: build the current version afterwards.
build_released() {
    local folder="$releases/$1"
    released="$folder/portolan"
    if [ -x "$released" ]; then return 0; fi
    git cat-file -e "$1^{commit}" 2>/dev/null || return 1
    rm -rf "$folder" && mkdir -p "$folder/source" && git archive "$1" | tar -x -C "$folder/source" &&
        (
            cd "$folder/source" && rm -f .cargo/config.toml || exit
            # With today's profiles and the features of the tests, so that the libraries are compiled already.
            sed -i '/^\[profile/,$d' Cargo.toml && sed -n '/^\[profile/,$p' "$checkout/Cargo.toml" >>Cargo.toml &&
                cp "$RUSTC_WORKSPACE_WRAPPER" rustc.sh &&
                RUSTC_WORKSPACE_WRAPPER="$PWD/rustc.sh" CARGO_INCREMENTAL=0 cargo build --locked --workspace --bin portolan
        ) && cp "$CARGO_TARGET_DIR/debug/portolan" "$released.new" && mv "$released.new" "$released" || return 2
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
