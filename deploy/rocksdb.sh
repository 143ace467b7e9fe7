# Sourced by env.sh: RocksDB, compiled in groups of files.
#
#   prepare_rocksdb [SUFFIX]       compiles it once per version into ~/.cache/portolan, and has cargo link that
#   compile_rocksdb CRATE FOLDER COMPILER [PREFIX-OF-BINUTILS]     only compiles it, also for another system
#
# Its crate compiles each of 342 files alone, and spends most of the time on the same headers and templates again. A few
# large units take a tenth of it, with clang, which is faster than gcc here, and 1 GB of memory each. The flags are those
# of the crate's own build, at the level of optimization of RocksDB's own makefile.

# Beginnings of the paths that are compiled without optimization: features that no node uses, and code that runs only
# while a database opens or makes a checkpoint. Remove a path if a profile of `benches/compare` has time in it, and
# delete ~/.cache/portolan/rocksdb after each change.
rocksdb_cold_paths=(
    'cache/(charged|clock|compressed_secondary|secondary|tiered_secondary)_cache'
    'db/(blob/|convenience|db_filesnapshot|db_info_dumper|experimental|external_sst|forward_iterator|import_column)'
    'db/(attribute_group|coalescing_iterator|multi_scan|repair|transaction_log|version_edit_handler|wal_manager)'
    'db/compaction/compaction_(picker_fifo|picker_universal|service_job)'
    'db/db_impl/(compacted_db|db_impl_(debug|experimental|follower|readonly|secondary))'
    'env/(env_chroot|env_encryption|file_system_tracer|fs_on_demand|fs_remap|mock_env)'
    'memory/(jemalloc|memkind|memory_allocator)'
    'memtable/(hash_|vectorrep|wbwi_)'
    'monitoring/(histogram_windowing|in_memory_stats|persistent_stats)'
    'options/(cf_options|configurable|customizable|db_options|options_helper|options_parser)'
    'table/(adaptive/|cuckoo/|external_table|plain/|sst_file_|table_factory)'
    'test_util/'
    'tools/'
    'trace_replay/(io_tracer|trace_)'
    'util/(auto_tune_compressor|io_dispatcher|simple_mixed_compressor)'
    'utilities/'
)

# crate_folder NAME: the unpacked sources of a crate in the version of Cargo.lock.
crate_folder() {
    local version
    version="$(sed -n "/^name = \"$1\"\$/{n;s/^version = \"\(.*\)\"\$/\1/p}" Cargo.lock)"
    compgen -G "${CARGO_HOME:-$HOME/.cargo}/registry/src/*/$1-$version" | head -n 1
}

# rocksdb_units CRATE FOLDER: writes the units, and names them. A name begins with the option for its optimization.
rocksdb_units() {
    local IFS='|'
    awk -v crate="$1" -v out="$2" -v cold="^(${rocksdb_cold_paths[*]})" '
        $1 == "" || $1 == "util/build_version.cc" { next }
        {
            level = $1 ~ cold ? "O0" : "O2"
            files_per_unit = level == "O0" ? 86 : 64
            unit = level "-" int(files[level] / files_per_unit) ".cc"
            files[level]++
            printf "#include \"%s/rocksdb/%s\"\n", crate, $1 > (out "/" unit)
        }' "$1/rocksdb_lib_sources.txt" &&
        printf '#include "%s/build_version.cc"\n' "$1" >"$2/O0-version.cc" &&
        (cd "$2" && printf '%s\n' O2-*.cc O0-*.cc)
}

compile_rocksdb() {
    local crate=$1 folder=$2 compiler=$3 binutils=${4:-} work flags lz4 zstd units
    lz4="$(crate_folder lz4-sys)/liblz4/lib" zstd="$(crate_folder zstd-sys)/zstd/lib"
    # The library has its files in the order of their names, which depends on the language.
    local LC_ALL=C
    work="$(mktemp -d "$folder.XXXXXX")" || return 1
    flags="-std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include cstdint"
    # The library has the same bytes for every user.
    flags+=" -ffile-prefix-map=${CARGO_HOME:-$HOME/.cargo}=/cargo -ffile-prefix-map=$work=/rocksdb"
    flags+=" -I$crate/rocksdb/include -I$crate/rocksdb -I$crate -I$lz4 -I$zstd"
    flags+=" -DLZ4=1 -DZSTD=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX"
    flags+=" -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT"
    flags+=" -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT"
    # Units of both kinds contain the same inline functions, and a linker keeps the first copy that it reads. Merging
    # them in this order ensures that it is an optimized one.
    units="$(rocksdb_units "$crate" "$work")" &&
        GLIBC_TUNABLES=glibc.malloc.hugetlb=1 xargs -P "$(nproc)" -n 1 \
            sh -c "$compiler -\${0%%-*} $flags -c $work/\$0 -o $work/\$0.o" <<<"$units" &&
        "${binutils}ld" --relocatable -o "$work/rocksdb.o" "$work"/O2-*.o "$work"/O0-*.o &&
        "${binutils}ar" crs "$work/librocksdb.a" "$work/rocksdb.o" && rm -f "$work"/*.cc "$work"/*.o &&
        mv -T "$work" "$folder" && return 0
    rm -rf "$work"
    [ -e "$folder/librocksdb.a" ]
}

prepare_rocksdb() {
    local crate folder
    if [ -n "${ROCKSDB_LIB_DIR:-}" ] || [ "$(uname -s)" != Linux ]; then return 0; fi
    if ! command -v clang++ >/dev/null 2>&1; then
        echo "clang++ is not installed; cargo compiles RocksDB file by file, which takes longer" >&2
        return 0
    fi
    cargo fetch --locked --quiet || return 0
    crate="$(crate_folder librocksdb-sys)"
    folder="$HOME/.cache/portolan/rocksdb/${crate##*/}-$(uname -m)-clang$(clang -dumpversion)${1:-}"
    if [ ! -e "$folder/librocksdb.a" ]; then
        mkdir -p "${folder%/*}"
        announce rocksdb "compiling RocksDB"
        if ! compile_rocksdb "$crate" "$folder" clang++; then
            echo "RocksDB did not compile in groups of files; cargo compiles it file by file, which takes longer" >&2
            return 0
        fi
    fi
    export ROCKSDB_LIB_DIR="$folder" ROCKSDB_STATIC=1
}
