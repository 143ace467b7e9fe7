# Sourced by package.sh: the container image. It has the program with its libraries, and no shell.
#
#   package_image FILE
#
# The file is an OCI layout, and also an archive like those of `docker save`.

# The user of the node. Kubernetes needs a number to check that a container does not run as root.
image_user=65532

package_image() {
    local root="$work/image" layout="$work/layout" config layer
    write_root "$root"
    # In two steps, because tar gives all files the same owner.
    (
        cd "$root"
        archive "$work/layer.tar" . --owner=0 --group=0 --exclude=var/lib/portolan --exclude=run/portolan -c -- *
        archive "$work/layer.tar" . --owner=$image_user --group=$image_user -r -- run/portolan var/lib/portolan
    )
    gzip -n <"$work/layer.tar" >"$work/layer.tar.gz"
    write_config "$(digest "$work/layer.tar")" >"$work/config.json"
    write_manifest "$work/config.json" "$work/layer.tar.gz" >"$work/image.json"
    mkdir -p "$layout/blobs/sha256"
    write_index "$work/image.json" >"$layout/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
    config="blobs/sha256/$(digest "$work/config.json")" layer="blobs/sha256/$(digest "$work/layer.tar.gz")"
    mv "$work/config.json" "$layout/$config"
    mv "$work/layer.tar.gz" "$layout/$layer"
    mv "$work/image.json" "$layout/blobs/sha256/$(digest "$work/image.json")"
    printf '[{"Config":"%s","RepoTags":["%s"],"Layers":["%s"]}]\n' "$config" "$(image_name)" "$layer" \
        >"$layout/manifest.json"
    archive "$1" "$layout" --owner=0 --group=0 -c blobs index.json manifest.json oci-layout
}

# image_name: a tag may not contain the characters + and ~.
image_name() { echo "portolan:${version//[+~]/-}"; }

# digest FILE: its SHA-256.
digest() { sha256sum <"$1" | cut -d ' ' -f 1; }

# write_root FOLDER: the files of the image.
write_root() {
    local root=$1 name interpreter
    mkdir -p "$root"/{etc/ssl/certs,run/portolan,tmp,usr/bin,usr/share/doc,var/lib/portolan,var/lib/dpkg/status.d}
    mkdir -p "$root/lib/$tuple"
    chmod 1777 "$root/tmp"
    cp "$work/files/bin/portolan" "$root/usr/bin"
    cp -r "$work/files/share/doc/portolan" "$root/usr/share/doc"
    for name in $(needed_libraries "$root/usr/bin/portolan"); do
        install -m 755 "$libraries/$name" "$root/lib/$tuple"
        add_package "$name" "$root"
    done
    interpreter="$(readelf -l "$root/usr/bin/portolan" | sed -n 's/.*interpreter: \(.*\)\]$/\1/p')"
    mkdir -p "$root${interpreter%/*}"
    ln -s "/lib/$tuple/${interpreter##*/}" "$root$interpreter"
    # Not those in /etc/ssl, which may have further authorities of this machine.
    cat /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
    install -m 644 /usr/lib/os-release "$root/etc/os-release"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
    printf '%s\n' root:x:0:0:root:/:/sbin/nologin \
        "portolan:x:$image_user:$image_user:portolan:/var/lib/portolan:/sbin/nologin" >"$root/etc/passwd"
    printf '%s\n' root:x:0: "portolan:x:$image_user:" >"$root/etc/group"
}

# needed_libraries PROGRAM: the names of its libraries, with those that they need themselves.
needed_libraries() {
    local files=("$1") names=' ' name
    while [ "${#files[@]}" -gt 0 ]; do
        for name in $(readelf -d "${files[0]}" | sed -n 's/.*(NEEDED).*\[\(.*\)\]$/\1/p'); do
            if [[ "$names" != *" $name "* ]]; then
                names+="$name " files+=("$libraries/$name")
            fi
        done
        files=("${files[@]:1}")
    done
    echo "$names"
}

# add_package LIBRARY ROOT: the licence of its Debian package, and its version, with which scanners find known defects.
add_package() {
    local package name
    package="$(dpkg-query --search "*${libraries#/usr}/$1" | sed -n '1s/:.*//p')"
    # Packages with libraries for a cross compiler have a suffix.
    name="${package%-"$architecture"-cross}"
    mkdir -p "$2/usr/share/doc/$name"
    install -m 644 "/usr/share/doc/$package/copyright" "$2/usr/share/doc/$name"
    # shellcheck disable=SC2016 # dpkg expands them
    dpkg-query --show --showformat='Source: ${source:Package}\nVersion: ${Version}\nArchitecture: ${Architecture}\n' \
        "$package" | sed "1i Package: $name" >"$2/var/lib/dpkg/status.d/$name"
}

# created: the time of the image.
created() { date --date="@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ; }

# write_config DIGEST: the configuration of the image. The digest is that of the layer before its compression. The
# variables replace a configuration file. Whether clients need HTTPS and credentials is for the user to choose.
write_config() {
    cat <<END
{
  "architecture": "$architecture",
  "os": "linux",
  "created": "$(created)",
  "config": {
    "User": "$image_user:$image_user",
    "Env": [
      "PATH=/usr/bin",
      "PORTOLAN_NODE_DATA_DIR=/var/lib/portolan",
      "PORTOLAN_PUBLIC_LISTEN=0.0.0.0:5000",
      "PORTOLAN_CLUSTER_CREATE=true"
    ],
    "Entrypoint": ["/usr/bin/portolan"],
    "Cmd": ["serve"],
    "WorkingDir": "/var/lib/portolan",
    "Volumes": {"/var/lib/portolan": {}},
    "ExposedPorts": {"5000/tcp": {}, "7000/tcp": {}, "9100/tcp": {}},
    "Healthcheck": {
      "Test": ["CMD", "/usr/bin/portolan", "health"],
      "Interval": 10000000000,
      "Timeout": 5000000000,
      "StartPeriod": 60000000000,
      "StartInterval": 1000000000,
      "Retries": 3
    },
    "Labels": {
      "org.opencontainers.image.title": "portolan",
      "org.opencontainers.image.description": "Container registry that replicates images between regions",
      "org.opencontainers.image.version": "$version",
      "org.opencontainers.image.licenses": "Apache-2.0"
    }
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$1"]},
  "history": [{"created": "$(created)", "created_by": "deploy/package.sh"}]
}
END
}

# describe FILE TYPE: how another file refers to it.
describe() { printf '"mediaType": "%s", "digest": "sha256:%s", "size": %s' "$2" "$(digest "$1")" "$(stat -c %s "$1")"; }

# write_manifest CONFIG LAYER
write_manifest() {
    cat <<END
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.manifest.v1+json",
  "config": {$(describe "$1" application/vnd.oci.image.config.v1+json)},
  "layers": [{$(describe "$2" application/vnd.oci.image.layer.v1.tar+gzip)}]
}
END
}

# write_index MANIFEST: the index of the layout, with the name of the image for containerd, and its tag for other tools.
write_index() {
    local name
    name="$(image_name)"
    cat <<END
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{
    $(describe "$1" application/vnd.oci.image.manifest.v1+json),
    "platform": {"architecture": "$architecture", "os": "linux"},
    "annotations": {
      "io.containerd.image.name": "docker.io/library/$name",
      "org.opencontainers.image.ref.name": "${name#*:}"
    }
  }]
}
END
}
