# Sourced by package.sh: the program.
#
#   build_binary                 builds it for $target, and sets $binary, and $own_paths to the folders that it must not
#                                name. With $is_portable, zig builds it; otherwise the compilers of this machine do
#   inspect_binary               checks the architecture of a given $binary, and sets $is_portable if zig has built it
#   run_program ARGUMENT ...     runs it with Debian's libraries, also if it is for another architecture
#   check_starts                 fails if it needs newer ones
#   libraries_of FILE            the names of the libraries that a program or a library needs

# The flags and the folder are not those of other builds, which cargo would have to repeat.
build_folder="$HOME/.cache/portolan/package"

# The library of other builds may be older than the script that compiles it, and have other bytes.
rocksdb_suffix() { echo "-$(cksum <deploy/rocksdb.sh | cut -d ' ' -f 1)"; }

build_binary() {
    local cargo_home="${CARGO_HOME:-$HOME/.cargo}" command=(build)

    unset ROCKSDB_LIB_DIR ROCKSDB_STATIC
    if [ -n "$is_portable" ]; then
        prepare_zig_rocksdb
        command=(zigbuild --target "$target.$oldest_glibc")
    else
        prepare_rocksdb "$(rocksdb_suffix)"
    fi

    echo "== building portolan for $target (the first time takes half an hour on two cores)"
    (
        hide_paths "$cargo_home"
        # Empty, because .cargo/config.toml sets it too.
        export CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER=
        cargo "${command[@]}" --release --locked --package portolan --target-dir "$build_folder"
    )

    binary="$build_folder/${is_portable:+$target/}release/portolan"
    own_paths=("$PWD/" "$build_folder/" "$cargo_home/" "$tools/")
    if [ -n "$is_portable" ]; then check_portable "$binary"; fi
}

# hide_paths CARGO-HOME: sets the flags with which no path of this machine remains in the program.
hide_paths() {
    local library flags files
    library="$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')"

    # The path of the sources may contain spaces, so another character separates these flags.
    printf -v flags '%s\x1f' "--remap-path-prefix=$PWD=/portolan" \
        "--remap-path-prefix=$build_folder=/target" "--remap-path-prefix=$1=/cargo" "--remap-path-prefix=$library"
    export CARGO_ENCODED_RUSTFLAGS="${flags%?}"

    # Only crates contain C, so these flags need not name the sources.
    files="-ffile-prefix-map=$build_folder=/target -ffile-prefix-map=$1=/cargo"
    export CFLAGS="${CFLAGS:-} $files" CXXFLAGS="${CXXFLAGS:-} $files"
}

inspect_binary() {
    local found
    select_target "${targets[0]}"
    need readelf binutils
    install_packages

    case "$(readelf --file-header "$binary" 2>&1)" in
        *X86-64*) found=x86_64 ;;
        *AArch64*) found=aarch64 ;;
        *) fail "$binary is not a Linux program for amd64 or arm64" ;;
    esac
    [ "$found" = "$machine" ] || fail "$binary is for $found, not for $machine; use --target $found-unknown-linux-gnu"

    # RocksDB needs a library for C++, and only zig links it into the program.
    if [[ "$(libraries_of "$binary")" != *libstdc++* ]]; then
        check_portable "$binary"
        is_portable=yes
    fi
}

# Without the variables of the user: some of them would change the output.
run_program() {
    local folders="$system_root/lib/$tuple:$system_root/usr/lib/$tuple"
    if [ -n "$is_foreign" ]; then
        env -i "qemu-$machine-static" "$system_root/lib/$tuple"/ld-linux-* --library-path "$folders" "$binary" "$@"
    else
        env -i LD_LIBRARY_PATH="$folders" "$binary" "$@"
    fi
}

# A compiler that is newer than Debian's has its own library for C++, and the program may use its newer functions.
check_starts() {
    local hint="Build it with clang, or with --target, which needs no library for C++"
    run_program --version >/dev/null || fail "$binary does not start with Debian's libraries. $hint"
}

libraries_of() { readelf -d "$1" | sed -n 's/.*(NEEDED).*\[\(.*\)\]$/\1/p'; }
