# Sourced by package.sh: the container image. It has the program with its libraries, and no shell.
#
#   package_image FILE           an OCI layout, which is also an archive like those of `docker save`
#   package_image_index FILE FOLDER LAYOUT ...       joins the layouts of package_image in FOLDER, as one image

# The user of the node. Kubernetes needs a number to check that a container does not run as root.
image_user=65532

index_type=application/vnd.oci.image.index.v1+json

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
    describe_image "$work/image.json" >"$layout/descriptor"
    write_index "$(<"$layout/descriptor")" >"$layout/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
    config="blobs/sha256/$(digest "$work/config.json")" layer="blobs/sha256/$(digest "$work/layer.tar.gz")"
    mv "$work/config.json" "$layout/$config"
    mv "$work/layer.tar.gz" "$layout/$layer"
    mv "$work/image.json" "$layout/blobs/sha256/$(digest "$work/image.json")"
    printf '[{"Config":"%s","RepoTags":["%s"],"Layers":["%s"]}]\n' "$config" "$(image_name)" "$layer" \
        >"$layout/manifest.json"
    archive "$1" "$layout" --owner=0 --group=0 -c blobs index.json manifest.json oci-layout
}

package_image_index() {
    local file=$1 layout=$2 part images=
    shift 2
    mkdir -p "$layout"
    for part in "$@"; do
        cp -r "$part/blobs" "$part/oci-layout" "$layout"
        images+="${images:+, }{$(<"$part/descriptor")}"
    done

    printf '{"schemaVersion": 2, "mediaType": "%s", "manifests": [%s]}\n' "$index_type" "$images" >"$layout/images.json"
    write_index "$(describe "$layout/images.json" "$index_type")" >"$layout/index.json"
    mv "$layout/images.json" "$layout/blobs/sha256/$(digest "$layout/images.json")"
    archive "$file" "$layout" --owner=0 --group=0 -c blobs index.json oci-layout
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
        install -m 755 "$(library_file "$name")" "$root/lib/$tuple"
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
        for name in $(libraries_of "${files[0]}"); do
            if [[ "$names" != *" $name "* ]]; then
                names+="$name " files+=("$(library_file "$name")")
            fi
        done
        files=("${files[@]:1}")
    done
    echo "$names"
}

# library_file NAME: Debian's packages have libraries in two folders.
library_file() {
    local file="$system_root/usr/lib/$tuple/$1"
    if [ -e "$file" ]; then echo "$file"; else echo "$system_root/lib/$tuple/$1"; fi
}

# add_package LIBRARY ROOT: the licence of its Debian package, and its version, with which scanners find known defects.
add_package() {
    local package name show=dpkg-query
    # shellcheck disable=SC2016 # dpkg expands them
    local format='Package: ${Package}\nSource: ${source:Package}\nVersion: ${Version}\nArchitecture: ${Architecture}\n'
    if [ -n "$is_foreign" ]; then
        package="$(foreign_package "$1")" show=dpkg-deb
    else
        package="$(dpkg-query --search "*/lib/$tuple/$1" | sed -n '1s/: .*//p')"
    fi

    # shellcheck disable=SC2016
    name="$("$show" --show --showformat='${Package}' "$package")"
    install -D -m 644 "$system_root/usr/share/doc/$name/copyright" "$2/usr/share/doc/$name/copyright"
    "$show" --show --showformat="$format" "$package" >"$2/var/lib/dpkg/status.d/$name"
}

# created: the time of the image.
created() { date --date="@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ; }

# platform: the fields that name it. Some clients ask for linux/arm64/v8, and accept no image without that variant.
platform() {
    printf '"architecture": "%s", "os": "linux"' "$architecture"
    if [ "$architecture" = arm64 ]; then printf ', "variant": "v8"'; fi
}

# write_config DIGEST: the configuration of the image. The digest is that of the layer before its compression. The
# variables replace a configuration file. Whether clients need HTTPS and credentials is for the user to choose.
write_config() {
    cat <<END
{
  $(platform),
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

# describe_image MANIFEST: how an index refers to it.
describe_image() {
    echo "$(describe "$1" application/vnd.oci.image.manifest.v1+json),"
    echo "    \"platform\": {$(platform)}"
}

# write_index DESCRIPTOR: the index of the layout, with the name of the image for containerd, and its tag for other tools.
write_index() {
    local name
    name="$(image_name)"
    cat <<END
{
  "schemaVersion": 2,
  "mediaType": "$index_type",
  "manifests": [{
    $1,
    "annotations": {
      "io.containerd.image.name": "docker.io/library/$name",
      "org.opencontainers.image.ref.name": "${name#*:}"
    }
  }]
}
END
}
