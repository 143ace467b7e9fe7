# Sourced by test.sh and production.sh: the programs of the production set-up, in their current versions.
#
#   install_current_debian    creates the system of its machines in $current_debian, once
#   install_packaged_clients  takes oras from it, which saves its build
#   install_production        also installs the programs that Debian lacks

current_debian="$tools/debian-forky"

current_packages=(
    ca-certificates curl iproute2 jq openssl procps
    haproxy nginx gdnsd docker-registry
    docker.io docker-cli docker-buildx containerd podman skopeo notation oras cosign
    samba-ad-dc samba-ad-provision default-jre-headless
)

install_current_debian() {
    local new="$current_debian.new"
    if [ "$(cat "$current_debian/.packages" 2>/dev/null)" = "${current_packages[*]}" ]; then return 0; fi

    announce forky "installing: Debian forky in a folder"
    mkdir -p "$tools"
    rm -rf --one-file-system "$current_debian" "$new"
    if ! bootstrap_current_debian "$new" >"$current_debian.log" 2>&1; then
        tail -n 5 "$current_debian.log" >&2
        report_missing "cannot install Debian forky in a folder; the tests of the production set-up will be skipped"
        return 0
    fi

    echo "${current_packages[*]}" >"$new/.packages"
    mv "$new" "$current_debian"
}

# bootstrap_current_debian FOLDER: the debootstrap of Debian 12 installs any later release with the script for sid.
bootstrap_current_debian() {
    debootstrap --variant=minbase forky "$1" '' sid || return
    cp /etc/hosts "$1/etc"
    # Prevents that services start.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$1/usr/sbin/policy-rc.d"
    DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork sh -c 'mount -t proc proc "$0/proc" && chroot "$0" "$@"' \
        "$1" apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${current_packages[@]}" ||
        return
    # Java needs no CAs here, and would slow down each update of them.
    rm -f "$1/etc/ca-certificates/update.d/jks-keystore"
}

# Go still builds oras if its package needs newer libraries than this machine has. Go always builds cosign, because that
# of Debian fails with "mismatched fs layers" when it adds a second signature in the older format.
install_packaged_clients() {
    install_current_debian
    if "$current_debian/usr/bin/oras" version >/dev/null 2>&1; then
        install "$current_debian/usr/bin/oras" "$tools"
        rm -f "$tools/oras.pin"
    fi
}

install_keycloak() {
    local version=26.7.3 home="$tools/keycloak"
    if [ "$(cat "$home/pin" 2>/dev/null)" = "$version" ]; then return 0; fi

    echo "== installing: Keycloak $version"
    rm -rf "$home" && mkdir -p "$home"
    (
        cd "$home" &&
            mvn --quiet --batch-mode dependency:get -Dmaven.repo.local="$home/maven" -Dtransitive=false \
                -Dartifact="org.keycloak:keycloak-quarkus-dist:$version:tar.gz" &&
            tar -xf maven/org/keycloak/keycloak-quarkus-dist/"$version"/*.tar.gz --strip-components 1 &&
            rm -r maven && bin/kc.sh build --db dev-file >build.log && echo "$version" >pin
    ) || report_missing "cannot install Keycloak with Maven; its test will be skipped"
}

install_production() {
    install_current_debian
    install_keycloak
    install_from_conda "$tools/production" kubernetes-helm=4.2.0 opentofu=1.11.5 'ollama=0.24.0=cpu*' traefik=3.7.1 ||
        report_missing "cannot install Helm 4, OpenTofu, Ollama and Traefik with micromamba; their tests will be skipped"
}
