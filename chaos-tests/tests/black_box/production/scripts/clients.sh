# Each function `try_…` pushes and pulls with one client, as the robot `ci`.

# Without the login of the admin, which only `portolan` keeps.
export DOCKER_CONFIG=/root/ci REGISTRY_AUTH_FILE=/root/ci/config.json
portolan() { DOCKER_CONFIG=/root/.docker command portolan "$@"; }
podman() { command podman --root /var/lib/engines/podman --storage-driver vfs --cgroup-manager cgroupfs "$@"; }

prepare() {
    portolan robot add ci --json | jq -j .secret >secret
    portolan role grant team ci writer
    portolan role grant pub ci writer
    portolan role grant pub anyone reader
    skopeo login "$REGISTRY" -u ci --password-stdin <secret
    push team/base:v1
}

print_versions() {
    dpkg-query --show docker.io docker-buildx containerd podman skopeo notation oras cosign haproxy nginx
    dpkg --compare-versions "$(dpkg-query --show --showformat '${Version}' docker.io)" ge 28
}

digest_of() { oras resolve "$REGISTRY/$1"; }

# context BASE: prints a folder from which docker builds an image with new content.
context() {
    local folder
    folder="$(mktemp -d)"
    head -c 100000 /dev/urandom >"$folder/file"
    printf 'FROM %s\nCOPY file /\n' "$1" >"$folder/Dockerfile"
    echo "$folder"
}

# try_docker true|false: with the containerd image store, or with the classic one.
try_docker() {
    local image="$REGISTRY/team/docker:$1"
    start_docker "$1"
    docker logout "$REGISTRY"
    refused "$REGISTRY" docker login "$REGISTRY" -u ci --password-stdin <<<wrong
    refused team/base docker pull "$REGISTRY/team/base:v1"
    docker login "$REGISTRY" -u ci --password-stdin <secret

    docker build --tag "$image" --tag "$REGISTRY/pub/docker:$1" --tag "$REGISTRY/other" "$(context "$REGISTRY/team/base:v1")"
    docker push "$image"
    docker push "$REGISTRY/pub/docker:$1"
    refused '' docker push "$REGISTRY/other"

    # Another start has an empty store.
    start_docker "$1"
    docker pull "$image" | has "$(digest_of "team/docker:$1")"
    DOCKER_CONFIG=/root/nobody docker pull "$REGISTRY/pub/docker:$1"
}

try_buildx() {
    local image="$REGISTRY/team/multi"
    docker buildx build --platform linux/amd64,linux/arm64 --provenance mode=max --push --tag "$image:v1" "$(context scratch)"
    docker buildx imagetools create --tag "$image:copy" "$image:v1"
    docker buildx imagetools inspect "$image:copy" --format '{{json .Provenance}}' | jq -c keys |
        has '["linux/amd64","linux/arm64"]'
}

# Jib and OpenTofu read only the field `auth` of docker's file.
try_token_as_password() {
    local token url="https://$REGISTRY/v2/token?scope=repository:team/base:pull"
    token="$(jq -r '.auths[].auth | @base64d | ltrimstr("admin:")' .docker/config.json)"
    DOCKER_CONFIG=person docker login "$REGISTRY" -u admin --password-stdin <<<"$token"
    curl -fsS -H "Authorization: Basic $(jq -r '.auths[].auth' person/config.json)" "$url" | has token
    curl -sS -u admin: "$url" | has 'portolan secret add'
}

try_containerd() {
    local options=(--hosts-dir /etc/containerd/certs.d --user "ci:$(<secret)")
    serve containerd containerd --root /var/lib/engines/containerd
    eventually ctr version

    ctr images pull "${options[@]}" "$REGISTRY/team/base:v1"
    ctr images push "${options[@]}" "$REGISTRY/team/ctr:v1" "$REGISTRY/team/base:v1"
    digest_of team/ctr:v1 | has "$(digest_of team/base:v1)"
}

try_podman() {
    podman login "$REGISTRY" -u ci --password-stdin <secret
    podman pull "$REGISTRY/team/base:v1"
    podman push --compression-format zstd:chunked "$REGISTRY/team/base:v1" "$REGISTRY/team/podman:v1"
    podman rmi --all
    podman pull "$REGISTRY/team/podman:v1"
}

# A gate refuses a build. Its advice releases that build once it has a signature.
try_notation() {
    local refusal digest
    notation cert generate-test --default release
    portolan signer set team/gated release --certificates .config/notation/localkeys/release.crt
    portolan gate set team/gated --signed-by release

    refusal="$(push team/gated:v1 2>&1 || true)"
    has 'portolan image promote team/gated@DIGEST team/gated:v1' <<<"$refusal"
    digest="$(grep -oP 'sign team/gated@\Ksha256:\w+' <<<"$refusal")"
    notation sign "$REGISTRY/team/gated@$digest"
    portolan image promote "team/gated@$digest" team/gated:v1

    jq -n '{version: "1.0", trustPolicies: [{name: "all", registryScopes: ["*"], signatureVerification: {level: "strict"},
        trustStores: ["ca:release"], trustedIdentities: ["*"]}]}' >policy.json
    notation policy import policy.json
    notation verify "$REGISTRY/team/gated:v1"
}

try_helm() {
    helm version --short | has v4.
    helm registry login "$REGISTRY" -u ci --password-stdin <secret
    helm package /checkout/deploy/chart --version 1.2.3+build
    helm push portolan-1.2.3+build.tgz "oci://$REGISTRY/team/charts"
    helm show chart "oci://$REGISTRY/team/charts/portolan" --version '^1.0' | has 1.2.3+build
}

# Fetches a public module without a login, and a private one with the login that `portolan login` has stored.
try_opentofu() {
    local prefix
    local -A logins=([pub]=/root/nobody [team]=/root)
    echo 'output "answer" { value = 42 }' >main.tf
    python3 -m zipfile -c module.zip main.tf

    for prefix in pub team; do
        oras push --artifact-type application/vnd.opentofu.modulepkg "$REGISTRY/$prefix/module:v1" module.zip:archive/zip
        mkdir "$prefix"
        echo "module \"m\" { source = \"oci://$REGISTRY/$prefix/module?tag=v1\" }" >"$prefix/main.tf"
        env -u DOCKER_CONFIG -u REGISTRY_AUTH_FILE HOME="${logins[$prefix]}" tofu -chdir="$prefix" init
    done
}

try_ollama() {
    push pub/model:v1
    serve ollama env OLLAMA_NO_CLOUD=1 ollama serve
    eventually ollama list
    curl -sS localhost:11434/api/pull -d "{\"model\": \"$REGISTRY/pub/model:v1\", \"stream\": false}" | has success
    stop ollama
}

# The robot of the machine may only read, so the push needs the login of docker's user.
push_with_list_of_nodes() {
    portolan robot add machines --json | jq -j .secret >machines
    portolan role grant team machines reader
    portolan role grant / machines auditor
    portolan client-config all --region eu-west --ca /mnt/ca.pem --with-login --user machines --password-stdin <machines |
        sh

    docker build --tag "$REGISTRY/team/listed:v1" "$(context scratch)"
    docker push "$REGISTRY/team/listed:v1"
    docker rmi "$REGISTRY/team/listed:v1"
    portolan image wait team/listed:v1
}

pull_with_list_of_nodes() {
    docker pull "$REGISTRY/team/listed:v1"
    ctr images pull --hosts-dir /etc/containerd/certs.d "$REGISTRY/team/listed:v1"
    podman pull --authfile /etc/containers/portolan-*.json "$REGISTRY/team/listed:v1"
}
