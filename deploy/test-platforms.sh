# Sourced by test.sh: the step `platforms`, which tests the packages of `deploy/package.sh --target all`.
#
#   need_platform_programs       adds the emulator and the other Debian packages to the missing ones
#   install_platform_programs    Rust's library for arm64, glibc 2.28 for both architectures, and actionlint
#   test_platforms               builds the packages, unless PORTOLAN_PORTABLE_PACKAGES names their folder; tests them

old_systems="$tools/glibc-2.28"

need_platform_programs() {
    if [ "$(uname -m)" != x86_64 ]; then
        echo "The step \`platforms\` emulates arm64, and runs only on amd64; this machine is $(uname -m)." >&2
        exit 2
    fi
    need qemu-aarch64-static qemu-user-static
    need /usr/aarch64-linux-gnu/lib/libc.so.6 libc6-arm64-cross
    need rpm rpm
    need shellcheck shellcheck
    need podman podman
    need debootstrap debootstrap
}

install_platform_programs() {
    if [ -z "${PORTOLAN_PORTABLE_PACKAGES:-}" ]; then
        rustup target add aarch64-unknown-linux-gnu || report_missing "cannot install Rust's library for arm64 with rustup"
    fi

    install_from_conda "$old_systems" sysroot_linux-64=2.28 sysroot_linux-aarch64=2.28 ||
        report_missing "cannot install glibc 2.28 with micromamba; its tests will be skipped"

    if install_from_conda "$tools/actionlint-package" actionlint=1.7.12; then
        ln -sf actionlint-package/bin/actionlint "$tools/actionlint"
    elif ! command -v actionlint >/dev/null 2>&1; then
        report_missing "cannot install actionlint with micromamba; put it on PATH, or its test will be skipped"
    fi
}

test_platforms() {
    local folder="${PORTOLAN_PORTABLE_PACKAGES:-$CARGO_TARGET_DIR/portable-packages}"
    if [ -z "${PORTOLAN_PORTABLE_PACKAGES:-}" ]; then
        step cross-build deploy/package.sh --target all --output "$folder" || return
    fi

    install_debian
    if [ -d "$debian_root" ]; then export PORTOLAN_DEBIAN_ROOT="$debian_root"; fi
    if [ -d "$old_systems" ]; then export PORTOLAN_OLD_SYSTEMS="$old_systems"; fi
    PORTOLAN_PACKAGES="$(realpath "$folder")" run_together platforms default platforms
}
