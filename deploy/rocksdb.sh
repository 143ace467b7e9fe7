# Sourced by env.sh: RocksDB, compiled in groups of files.
#
#   prepare_rocksdb [SUFFIX [ARCHITECTURE]]    compiles it once per version into ~/.cache/portolan, and has cargo link
#                                              that. Another architecture needs the cross compiler of Debian
#
# Its crate compiles each of 342 files alone, and spends most of the time on the same headers and templates again. Four
# units take a seventh of it, with clang, which is faster than gcc here, and 1 GB of memory each. The flags are those of
# the crate's own build, at the level of optimization of RocksDB's own makefile.

# crate_folder NAME: the unpacked sources of a crate in the version of Cargo.lock.
crate_folder() {
    local version
    version="$(sed -n "/^name = \"$1\"\$/{n;s/^version = \"\(.*\)\"\$/\1/p}" Cargo.lock)"
    compgen -G "${CARGO_HOME:-$HOME/.cargo}/registry/src/*/$1-$version" | head -n 1
}

# rocksdb_units CRATE FOLDER: writes the units, and names them.
rocksdb_units() {
    awk -v crate="$1" -v out="$2" '
        $1 == "" || $1 == "util/build_version.cc" { next }
        {
            unit = out "/" int(files / 86) ".cc"
            if (files % 86 == 0) print unit
            printf "#include \"%s/rocksdb/%s\"\n", crate, $1 > unit
            files++
        }' "$1/rocksdb_lib_sources.txt" &&
        printf '#include "%s/build_version.cc"\n' "$1" >"$2/build_version.cc" &&
        echo "$2/build_version.cc"
}

compile_rocksdb() {
    local crate=$1 folder=$2 machine=$3 work flags lz4 zstd units archiver=ar
    lz4="$(crate_folder lz4-sys)/liblz4/lib" zstd="$(crate_folder zstd-sys)/zstd/lib"
    # The library has its files in the order of their names, which depends on the language.
    local LC_ALL=C
    work="$(mktemp -d "$folder.XXXXXX")" || return 1
    flags="-O2 -std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include cstdint"
    # The library has the same bytes for every user.
    flags+=" -ffile-prefix-map=${CARGO_HOME:-$HOME/.cargo}=/cargo -ffile-prefix-map=$work=/rocksdb"
    flags+=" -I$crate/rocksdb/include -I$crate/rocksdb -I$crate -I$lz4 -I$zstd"
    flags+=" -DLZ4=1 -DZSTD=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX"
    flags+=" -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT"
    flags+=" -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT"
    if [ "$machine" != "$(uname -m)" ]; then
        flags+=" --target=$machine-linux-gnu" archiver="$machine-linux-gnu-ar"
    fi
    units="$(rocksdb_units "$crate" "$work")" &&
        xargs -P "$(nproc)" -I{} sh -c "clang++ $flags -c {} -o {}.o" <<<"$units" &&
        "$archiver" crs "$work/librocksdb.a" "$work"/*.o && rm -f "$work"/*.cc "$work"/*.o &&
        mv -T "$work" "$folder" && return 0
    rm -rf "$work"
    [ -e "$folder/librocksdb.a" ]
}

prepare_rocksdb() {
    local crate folder machine="${2:-$(uname -m)}"
    if [ -n "${ROCKSDB_LIB_DIR:-}" ] || [ "$(uname -s)" != Linux ]; then return 0; fi
    if ! command -v clang++ >/dev/null 2>&1; then
        echo "clang++ is not installed; cargo compiles RocksDB file by file, which takes longer" >&2
        return 0
    fi
    cargo fetch --locked --quiet || return 0
    crate="$(crate_folder librocksdb-sys)"
    folder="$HOME/.cache/portolan/rocksdb/${crate##*/}-$machine-clang$(clang -dumpversion)${1:-}"
    if [ ! -e "$folder/librocksdb.a" ]; then
        mkdir -p "${folder%/*}"
        echo "== compiling RocksDB (once; some minutes)"
        if ! compile_rocksdb "$crate" "$folder" "$machine"; then
            echo "RocksDB did not compile in groups of files; cargo compiles it file by file, which takes longer" >&2
            return 0
        fi
    fi
    export ROCKSDB_LIB_DIR="$folder" ROCKSDB_STATIC=1
}
