# Sourced by package.sh: the Debian package.
#
#   package_debian FILE

package_debian() {
    local root="$work/debian" size needed
    write_service_files "$root"
    mkdir "$root/DEBIAN"
    install -D -m 644 deploy/debian/portolan.default "$root/etc/default/portolan"
    # The other folder is for files that no package owns.
    mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
    echo /etc/default/portolan >"$root/DEBIAN/conffiles"
    install -m 755 deploy/debian/{preinst,postinst,prerm,postrm} "$root/DEBIAN"
    # As dpkg counts: each file takes whole kilobytes.
    size="$(find "$root" -type f -printf '%s\n' | awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')"
    needed="$(needed_packages "$root/usr/bin/portolan")"
    sed "s|@VERSION@|$package_version|; s|@ARCHITECTURE@|$architecture|; s|@SIZE@|$size|; s|@LIBRARIES@|$needed|" \
        deploy/debian/control.in >"$root/DEBIAN/control"
    find "$root" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +
    # Another number of threads could give other bytes. xz would take half a minute.
    dpkg-deb --root-owner-group --threads-max=1 -Zzstd --build "$root" "$1" >/dev/null
}

# needed_packages PROGRAM: the Debian packages with its libraries, and their oldest versions that have all symbols.
needed_packages() {
    # dpkg-shlibdeps would demand the version in which a function has moved to its present library.
    if [ -n "$is_portable" ]; then
        echo "libc6 (>= $oldest_glibc)"
        return 0
    fi

    # Debian's libraries come first, because a compiler from elsewhere may have its own, which belong to no package.
    local folders=("-l/lib/$tuple" "-l/usr/lib/$tuple")
    if [ -n "$is_foreign" ]; then folders=("-l/usr/$tuple/lib"); fi

    mkdir -p "$work/libraries/debian"
    # dpkg-shlibdeps only checks that this file exists and has a package.
    printf 'Source: portolan\n\nPackage: portolan\nArchitecture: any\n' >"$work/libraries/debian/control"
    # Packages with libraries for a cross compiler have a suffix, or name their architecture.
    (cd "$work/libraries" && DEB_HOST_ARCH="$architecture" dpkg-shlibdeps "${folders[@]}" -O "$1") |
        sed "s/^shlibs:Depends=//; s/-$architecture-cross//g; s/:$architecture//g"
}
