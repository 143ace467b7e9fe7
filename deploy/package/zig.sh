# Sourced by package.sh: programs that need only glibc 2.28, for both architectures. zig compiles their C and C++ code,
# and links it with its own library for C++, because that of RHEL is older than Debian's.
#
#   install_zig                  installs zig, once, and puts it on the path
#   check_targets TARGET ...     fails if the Rust toolchain lacks the standard library of one of them
#   prepare_zig_rocksdb          compiles RocksDB for $target, once, and has cargo link that
#   check_portable PROGRAM       fails if the program needs more than that glibc

# That of RHEL 8.
oldest_glibc=2.28

zig_home="$tools/zig"

install_zig() {
    local pins=deploy/package/zig.txt

    if ! cmp -s "$pins" "$zig_home/pins"; then
        echo "== installing: zig"
        mkdir -p "$tools"
        wheel "$zig_home" --require-hashes -r "$pins" || fail "pip cannot install $pins; check its access to the index"
        cp "$pins" "$zig_home/pins"
    fi

    export PATH="$zig_home/bin:$zig_home/ziglang:$PATH"
    export CARGO_ZIGBUILD_ZIG_PATH="$zig_home/ziglang/zig" CARGO_ZIGBUILD_CACHE_DIR="$build_folder/zig"
    export ZIG_GLOBAL_CACHE_DIR="$build_folder/zig" ZIG_LOCAL_CACHE_DIR="$build_folder/zig"
}

check_targets() {
    local name
    for name in "$@"; do
        [ -d "$(rustc --print target-libdir --target "$name")" ] ||
            fail "the Rust toolchain lacks the target $name; run \`rustup target add $name\`"
    done
}

prepare_zig_rocksdb() {
    local crate library compiler="zig c++ -target $tuple.$oldest_glibc -g0"
    # Without optimization, zig would add checks that end the program, and that no other build has.
    compiler+=" -fno-sanitize=undefined -U_LIBCPP_HARDENING_MODE -D_LIBCPP_HARDENING_MODE=_LIBCPP_HARDENING_MODE_NONE"
    compiler+=" -ffile-prefix-map=$zig_home=/zig"

    cargo fetch --locked --quiet
    crate="$(crate_folder librocksdb-sys)"
    library="$HOME/.cache/portolan/rocksdb/${crate##*/}-$tuple.$oldest_glibc-zig$(zig version)$(rocksdb_suffix)"
    if [ ! -e "$library/librocksdb.a" ]; then
        announce rocksdb "compiling RocksDB for $architecture"
        mkdir -p "${library%/*}"
        compile_rocksdb "$crate" "$library" "$compiler" "$binutils" || fail "zig cannot compile RocksDB for $architecture"
    fi

    export ROCKSDB_LIB_DIR="$library" ROCKSDB_STATIC=1
}

check_portable() {
    local name newest

    for name in $(libraries_of "$1"); do
        case $name in
            libc.so.6 | libdl.so.2 | libm.so.6 | libpthread.so.0 | librt.so.1 | libutil.so.1 | ld-linux-*) ;;
            *) fail "$1 needs $name, which is not a part of glibc; link that library statically" ;;
        esac
    done

    newest="$(newest_glibc "$1")"
    if ! printf '%s\n' "$newest" "$oldest_glibc" | sort --version-sort --check=quiet; then
        fail "$1 needs glibc $newest instead of $oldest_glibc; \`readelf --dyn-syms\` names the functions"
    fi
}

# newest_glibc PROGRAM: the newest version of glibc whose symbols it uses.
newest_glibc() {
    readelf --version-info "$1" | sed -n 's/.*Name: GLIBC_\([0-9.]*\).*/\1/p' | sort --version-sort | tail -n 1
}
