#!/usr/bin/env bash
# Builds the packages that users install. The same sources, compiler and Debian packages give the same bytes.
#
#   deploy/package.sh [OPTION ...] [tarball] [debian] [image] [rpm]
#
#   --target TARGET     build with zig for glibc 2.28: x86_64-unknown-linux-gnu, aarch64-unknown-linux-gnu, or all, which
#                       adds one image for both [default: build with the compilers of this machine, for its libraries]
#   --output DIR        folder for the packages [default: `packages` in the target folder of cargo]
#   --binary FILE       pack this program instead of building one; --target then names its architecture
#   --version SUFFIX    add this to the version, such as +next
#
# Without a name, the script writes the first three kinds, and after a build with zig also the RPM.
# The folder also gets a list of all components (SBOM, in the format of CycloneDX) and SHA256SUMS.
set -euo pipefail
caller=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=deploy/env.sh
. deploy/env.sh
# shellcheck source=deploy/tools.sh
. deploy/tools.sh
# shellcheck source=deploy/package/binary.sh
. deploy/package/binary.sh
# shellcheck source=deploy/package/debian.sh
. deploy/package/debian.sh
# shellcheck source=deploy/package/foreign.sh
. deploy/package/foreign.sh
# shellcheck source=deploy/package/image.sh
. deploy/package/image.sh
# shellcheck source=deploy/package/rpm.sh
. deploy/package/rpm.sh
# shellcheck source=deploy/package/zig.sh
. deploy/package/zig.sh

# The result must not depend on the language, the time zone and the umask of the user.
export LC_ALL=C TZ=UTC
umask 022

fail() {
    echo "deploy/package.sh: $1" >&2
    exit 2
}

# from_caller PATH: a path of the command line, which is relative to the folder of the user.
from_caller() { (cd "$caller" && realpath -m -- "$1"); }

wants() { [[ " ${kinds[*]} " = *" $1 "* ]]; }

output="$CARGO_TARGET_DIR/packages" binary='' suffix='' kinds=() own_paths=()
target='' is_portable=''
while [ "$#" -gt 0 ]; do
    case "$1" in
        --output | --binary | --target | --version) [ "$#" -gt 1 ] || fail "$1 needs a value" ;;
    esac
    case "$1" in
        --output) output="$(from_caller "$2")" && shift ;;
        --binary) binary="$(from_caller "$2")" && shift ;;
        --target) target=$2 && shift ;;
        --version) suffix=$2 && shift ;;
        tarball | debian | image | rpm) wants "$1" || kinds+=("$1") ;;
        --help | -h) sed -n '2,/^set /s/^# \{0,1\}//p' deploy/package.sh && exit ;;
        *) fail "unknown argument $1; see --help" ;;
    esac
    shift
done
case "$target" in
    '') targets=("$(uname -m)-unknown-linux-gnu") ;;
    all) targets=({x86_64,aarch64}-unknown-linux-gnu) ;;
    *) targets=("$target") ;;
esac
if [ -n "$target" ] && [ -z "$binary" ]; then is_portable=yes; fi
[ "${#kinds[@]}" -gt 0 ] || kinds=(tarball debian image ${is_portable:+rpm})
[ -z "$binary" ] || [ "$target" != all ] || fail "one program has one architecture; name its target instead of all"
[[ "$suffix" =~ ^([+~][0-9A-Za-z.+~]+)?$ ]] || fail "a suffix of the version begins with + or ~, such as +next"
[ -z "$binary" ] || [ -f "$binary" ] || fail "$binary does not exist"
version="$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml)$suffix"
# For dpkg and rpm, a version before a release has a tilde: 0.6.0~rc.1.
package_version="$(tr - '~' <<<"$version")"

# select_target TRIPLE: sets the names of its architecture for Rust, Linux, Debian and the compilers.
select_target() {
    target=$1 machine="${1%%-*}" tuple="${1%%-*}-linux-gnu" is_foreign='' binutils=''
    case "$target" in
        x86_64-unknown-linux-gnu) architecture=amd64 ;;
        aarch64-unknown-linux-gnu) architecture=arm64 ;;
        *) fail "unknown target $target; known are x86_64-unknown-linux-gnu, aarch64-unknown-linux-gnu and all" ;;
    esac
    if [ "$machine" != "$(uname -m)" ]; then is_foreign=yes binutils="$tuple-"; fi
}

# The time of all files: that of the last commit. Sources without a history have the time of their last change. They may
# belong to another user, whose history git would not read.
commit_time="$(git -c safe.directory="$PWD" log -1 --format=%ct 2>/dev/null || stat -c %Y Cargo.toml)"
SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$commit_time}"
export SOURCE_DATE_EPOCH

# archive FILE FOLDER OPTION-OR-NAME ...: packs files of a folder.
archive() {
    local file=$1 folder=$2
    shift 2
    tar --format=ustar --sort=name --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$folder" -f "$file" "$@"
}

# write_files FOLDER: what every package has, as it is below /usr. Files of the sources may have any permissions.
write_files() {
    local share="$1/share" page path
    mkdir -p "$1/bin" "$share"/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    mkdir -p "$share/doc/portolan"
    "${binutils}strip" -o "$1/bin/portolan" "$binary"
    for path in "${own_paths[@]}"; do
        if grep --quiet --fixed-strings -e "$path" "$1/bin/portolan"; then
            echo "warning: the program contains the path $path, so other machines build other packages" >&2
        fi
    done
    run_program manual "$share/man/man1"
    for page in "$share/man/man1"/*; do gzip -9n "$page"; done
    run_program completion bash >"$share/bash-completion/completions/portolan"
    run_program completion zsh >"$share/zsh/site-functions/_portolan"
    run_program completion fish >"$share/fish/vendor_completions.d/portolan.fish"
    install -m 644 deploy/debian/copyright "$share/doc/portolan"
    list_components "$share/doc/portolan/sbom.cdx.json" "$share/doc/portolan/third-party-licenses.txt"
    gzip -9n "$share/doc/portolan/third-party-licenses.txt"
}

# write_service_files ROOT: what the Debian package and the RPM install.
write_service_files() {
    mkdir -p "$1/etc/portolan" "$1/usr/lib/systemd/system"
    cp -r "$work/files"/* "$1/usr"
    install -m 644 deploy/debian/portolan.service "$1/usr/lib/systemd/system"
}

# list_components SBOM LICENSES: writes the SBOM and the licences of everything that is linked into the program.
list_components() {
    local zig=()
    if [ -n "$is_portable" ]; then zig=("$zig_home/ziglang" "$(zig version)" "$(zig cc -dumpversion)"); fi
    cargo tree --locked --package portolan --target "$target" --edges normal,no-proc-macro --prefix none \
        --format '{p}|{l}|{r}' |
        python3 deploy/package/sbom.py "$version" "${CARGO_HOME:-$HOME/.cargo}/registry/src" "$1" "$2" "${zig[@]}"
}

# package_tarball FILE: for systems without Debian packages.
package_tarball() {
    local name="portolan-$version-linux-$architecture"
    mkdir "$work/tarball"
    cp -r "$work/files" "$work/tarball/$name"
    sed 's|/usr/bin/portolan|/usr/local/bin/portolan|' deploy/debian/portolan.service \
        >"$work/tarball/$name/portolan.service"
    install -m 644 LICENSE "$work/tarball/$name"
    archive "$work/tarball.tar" "$work/tarball" --owner=0 --group=0 -c "$name"
    gzip -n <"$work/tarball.tar" >"$1"
}

need_programs() {
    local name
    need strip binutils
    need dpkg-shlibdeps dpkg-dev
    need python3 python3
    need /usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt ca-certificates
    if wants rpm; then need rpmbuild rpm; fi
    if [ -n "$is_portable" ]; then need '/usr/lib/python3*/ensurepip' python3-venv; fi

    for name in "${targets[@]}"; do
        select_target "$name"
        if [ -z "$is_foreign" ]; then continue; fi
        need "$tuple-strip" "binutils-${tuple/_/-}"
        need "qemu-$machine-static" qemu-user-static
        if [ -z "$is_portable" ]; then need "/usr/$tuple/lib/libstdc++.so.6" "libstdc++6-$architecture-cross"; fi
    done
    if [ -z "$binary" ]; then need_build; fi
}

# package_target TRIPLE: writes the packages of one architecture to $finished, in a subshell with its own $binary.
package_target() (
    select_target "$1"
    work="$scratch/$architecture" system_root="${is_foreign:+$scratch/$architecture/system}"
    if [ -n "$is_foreign" ]; then download_libraries; fi
    if [ -z "$binary" ]; then build_binary; fi
    check_starts

    write_files "$work/files"
    cp "$work/files/share/doc/portolan/sbom.cdx.json" "$finished/portolan-$version-linux-$architecture.cdx.json"
    for kind in "${kinds[@]}"; do
        echo "== packing: $kind for $architecture"
        case $kind in
            tarball) package_tarball "$finished/portolan-$version-linux-$architecture.tar.gz" ;;
            debian) package_debian "$finished/portolan_${version}_$architecture.deb" ;;
            image) package_image "$finished/portolan-$version-linux-$architecture.oci.tar" ;;
            rpm) package_rpm "$finished/portolan-$version-1.$machine.rpm" ;;
        esac
    done
)

if [ -n "$binary" ]; then inspect_binary; fi
need_programs
install_packages
if [ -n "$is_portable" ] && [ -z "$binary" ]; then check_targets "${targets[@]}"; fi
if [ -n "$is_portable" ]; then install_zig; fi

scratch="$(mktemp -d -t portolan-package.XXXXXX)"
trap 'rm -rf "$scratch"' EXIT
finished="$scratch/finished"
mkdir -p "$finished" "$output"
for name in "${targets[@]}"; do package_target "$name"; done
if wants image && [ "${#targets[@]}" -gt 1 ]; then
    echo "== packing: one image for both architectures"
    package_image_index "$finished/portolan-$version.oci.tar" "$scratch/layout" "$scratch"/{amd64,arm64}/layout
fi

mv "$finished"/* "$output"

cd "$output"
# Without folders, such as an unpacked tarball.
mapfile -t files < <(find . -maxdepth 1 -type f -name 'portolan*' -printf '%P\n' | sort)
sha256sum -- "${files[@]}" >SHA256SUMS.new
mv SHA256SUMS.new SHA256SUMS
echo "the packages are in $output:"
du --apparent-size --human-readable -- "${files[@]}"
