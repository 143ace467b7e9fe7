# Sourced by package.sh: the RPM, with the files and the unit of the Debian package.
#
#   package_rpm FILE

package_rpm() {
    local root="$work/rpm/files" options=() macro
    write_service_files "$root"
    install -D -m 644 deploy/debian/portolan.default "$root/usr/share/portolan/portolan.default"
    # That file refers to a licence that only Debian has installed.
    rm "$root/usr/share/doc/portolan/copyright"
    install -D -m 644 LICENSE "$root/usr/share/licenses/portolan/LICENSE"
    find "$root" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +

    local macros=(
        "portolan_version $package_version" "portolan_files $root" "_topdir $work/rpm" "_dbpath $work/rpm/database"
        # The files are complete, so rpmbuild must not strip or compress them, or add any.
        '__os_install_post %nil' '_build_id_links none'
        # The same bytes on each machine.
        '_buildhost portolan' 'use_source_date_epoch_as_buildtime 1' 'clamp_mtime_to_source_date_epoch 1'
        # Each RHEL 8 reads gzip, and in FIPS mode it accepts only checksums with SHA-256.
        '_binary_payload w6.gzdio' '_binary_filedigest_algorithm 8'
    )
    for macro in "${macros[@]}"; do options+=(--define "$macro"); done

    rpmbuild -bb --quiet --target "$machine-linux" "${options[@]}" deploy/rpm/portolan.spec >/dev/null
    mv "$work/rpm/RPMS/$machine"/*.rpm "$1"
}
