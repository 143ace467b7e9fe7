# Sourced by each shell on a machine of the production set-up.

export PATH=/usr/sbin:/usr/bin:/opt/tools/production/bin:/opt/tools
export REGISTRY=registry.example.org:5000
# podman and skopeo share the login of docker.
export REGISTRY_AUTH_FILE=/root/.docker/config.json
shopt -s inherit_errexit

sudo() { "$@"; }

# fail MESSAGE
fail() {
    echo "$*" >&2
    return 1
}

# has TEXT: whether the input contains the text.
has() {
    local input
    input="$(cat)"
    [[ $input = *"$1"* ]] || fail "expected \"$1\" in: $input"
}

# prints TEXT COMMAND...: whether one of the outputs contains the text, whatever the exit code.
prints() { { "${@:2}" 2>&1 || true; } | has "$1"; }

# refused TEXT COMMAND...: whether the command fails with this text.
refused() {
    local output
    if output="$("${@:2}" 2>&1)"; then
        fail "expected a refusal of ${*:2}: $output"
    else
        has "$1" <<<"$output"
    fi
}

# eventually COMMAND...: repeats a command until it succeeds, for $within seconds.
eventually() {
    local output deadline=$((SECONDS + ${within:-120}))
    until output="$("$@" 2>&1)"; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            find /var/log -maxdepth 1 -name '*.log' -newer /etc/resolv.conf -exec tail --verbose --lines 5 {} + >&2
            fail "waited in vain for $*: $output"
            return
        fi
        sleep 0.5
    done
    echo "$output"
}

# serve NAME COMMAND...: starts a service. Its output goes to /var/log/NAME.log.
serve() {
    setsid "${@:2}" >>"/var/log/$1.log" 2>&1 </dev/null &
    echo $! >"/run/$1.service"
}

has_ended() { ! grep -qs '^State:\s*[^Z[:space:]]' "/proc/$1/status"; }

# stop NAME [SIGNAL]: ends a service, if it runs.
stop() {
    [ -e "/run/$1.service" ] || return 0
    local pid
    pid="$(<"/run/$1.service")"
    has_ended "$pid" || kill "-${2:-TERM}" "$pid"
    eventually has_ended "$pid" >/dev/null
    rm "/run/$1.service"
}

# systemctl start|stop|restart portolan: stands in for the unit of the Debian package.
systemctl() {
    if [ "$1" != start ]; then stop portolan; fi
    if [ "$1" != stop ]; then
        serve portolan sh -ac '. /etc/default/portolan; exec portolan serve'
        eventually curl -fsS localhost:9100/readyz >/dev/null
    fi
}

# push IMAGE [BYTES]: pushes an image with new content. skopeo repeats no request.
push() {
    local folder
    folder="$(mktemp -d)"
    head -c "${2:-50000}" /dev/urandom >"$folder/data"
    tar -C "$folder" -cf "$folder/layer.tar" data
    skopeo copy --quiet "tarball:$folder/layer.tar" "docker://$REGISTRY/$1"
}

# pull IMAGE: pulls an image, and verifies its digests.
pull() { skopeo copy --quiet "docker://$REGISTRY/$1" "dir:$(mktemp -d)"; }

# issue NAME ISSUER EXTENSION...: lets the company issue /mnt/company/NAME.pem. A name keeps its key.
issue() {
    local own="/mnt/company/$1" issuer="/mnt/company/$2" options=() extension
    for extension in "${@:3}"; do options+=(-addext "$extension"); done
    if [ "$1" != "$2" ]; then options+=(-CA "$issuer.pem" -CAkey "$issuer.key"); fi

    mkdir -p /mnt/company
    [ -e "$own.key" ] || openssl genpkey -quiet -algorithm RSA -out "$own.key"
    openssl req -x509 -config /dev/null -subj "/O=Example/CN=$1" -days 365 -key "$own.key" -out "$own.pem" "${options[@]}"
}

# issue_ca NAME ISSUER [CONSTRAINT]
issue_ca() { issue "$1" "$2" "basicConstraints=critical,CA:true${3:+,$3}" keyUsage=critical,keyCertSign,cRLSign; }

# issue_server NAME: a certificate for NAME.example.org only, followed by that of the issuing CA.
issue_server() {
    issue "$1" issuing "subjectAltName=DNS:$1.example.org" extendedKeyUsage=serverAuth
    cat /mnt/company/issuing.pem >>"/mnt/company/$1.pem"
}

# start_docker [false]: starts dockerd with the containerd image store, or with the classic one.
start_docker() {
    stop docker
    serve docker dockerd --data-root "$(mktemp -d -p /var/lib/engines)" --feature "containerd-snapshotter=${1:-true}" \
        --bridge none --iptables=false --ip6tables=false
    eventually docker version >/dev/null
}

# start_distribution: starts another registry on port 6000.
start_distribution() {
    echo '{version: 0.1, storage: {filesystem: {rootdirectory: /srv}}, http: {addr: ":6000"}}' >/etc/distribution.yml
    # It takes all variables with this prefix for settings.
    serve distribution env -u REGISTRY -u REGISTRY_AUTH_FILE OTEL_TRACES_EXPORTER=none docker-registry serve /etc/distribution.yml
    eventually curl -sS localhost:6000 >/dev/null
}
