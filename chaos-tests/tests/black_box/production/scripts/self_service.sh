# A platform team that keeps its limits in a file, and the CI server of the team `shop` at ci.example.org.

write_settings() {
    echo secret >secret
    cat >settings.toml <<END
version = 1
delegated = ["shop"]
access.mode = "enforce"

[providers.id]
oidc = "https://id.example.org/realms/corp"
client_id = "portolan"
client_secret = { file = "secret" }
groups_claim = "groups"
ca = { file = "/mnt/company/root.pem" }

[groups.shop-leads]
provider = "id"
group = "/developers"

[prefixes.""]
ack_regions = 2
ack_copies = 1
roles.admin = ["admin"]

[prefixes.shop]
quota = "500GB"
roles.maintainer = ["shop-leads"]

[prefixes."shop/prod"]
gate.deny_severity = ["critical"]
gate.max_database_age = "3650d"

[prefixes.rival]
quota = "1GB"
END
    eventually portolan settings apply settings.toml --prune --yes
}

# start_receiver PORT: records each connection, and each request whose signature fits /mnt/webhook.secret.
start_receiver() {
    serve "receiver-$1" python3 -u /checkout/chaos-tests/tests/black_box/production/scripts/receiver.py "$1"
    eventually grep listening "/var/log/receiver-$1.log"
}

# log_in NAME SECRET: with the CA that the browser has downloaded, on a machine that knows nothing else.
log_in() {
    install -D -m 644 /mnt/downloaded.crt ~/.config/containers/certs.d/$REGISTRY/ca.crt
    openssl x509 -in /mnt/downloaded.crt -noout -fingerprint -sha256
    skopeo login "$REGISTRY" -u "$1" -p "$2"
}

# use_the_command_line SECRET: on a machine without a node, without variables, and without the CA in its system store.
use_the_command_line() {
    (openssl genpkey -algorithm ed25519 && cat /mnt/downloaded.crt) >ca.pem
    portolan login "$REGISTRY" --ca ca.pem -u dev --password-stdin <<<"$1"
    rm ca.pem
    [ "$(grep -o 'BEGIN [A-Z]*' "${DOCKER_CONFIG:-$HOME/.docker}/portolan.json" | sort -u)" = 'BEGIN CERTIFICATE' ]

    portolan whoami | has "user dev at https://$REGISTRY"
    portolan whoami --json | jq -c '[.groups, [.grants[] | .role, .prefix]]' | has '[["shop-leads"],["maintainer","shop"]]'
    push shop/app:cli
    push shop/app:cli
    portolan image ls shop/app --json | jq -c '[.images[:2][].tags]' | has '[["cli"],[]]'
    portolan image ls "$REGISTRY/shop/app" --untagged | has '(none)'
    portolan robot add shop-deploy --role reader:shop/prod | has 'shop-deploy is reader'
    refused 'give its prefix' portolan robot add shop-all --role reader

    portolan client-config podman | has 'BEGIN CERTIFICATE'

    # Neither the image nor the admin token of another cluster leads to this one.
    refused 'your last login was at' portolan image purge staging.example.org:5000/shop/app:cli --reason test --yes
    refused 'your last login was at' portolan image promote shop/app:cli staging.example.org:5000/shop/app:v9
    refused 127.0.0.1:5000 portolan cluster status --token-file /mnt/webhook.secret

    # The login is a secret, which a logout does not revoke.
    mkdir -p copied
    cp "${DOCKER_CONFIG:-$HOME/.docker}/config.json" copied/
    portolan logout | has "removed the login for $REGISTRY"
    DOCKER_CONFIG=copied portolan whoami --server "$REGISTRY" --ca /mnt/downloaded.crt | has 'user dev'
    refused 127.0.0.1:5000 portolan whoami
    refused 'requires credentials' portolan whoami --server "$REGISTRY" --ca /mnt/downloaded.crt
    refused 'denied' pull shop/app:cli
}

check_the_merge() {
    portolan group show shop-leads | has dev
    portolan settings diff settings.toml | has 'the cluster matches the file'

    local before
    before="$(portolan settings export)"
    portolan settings apply settings.toml --prune --yes 2>&1 | grep -x 'nothing to change'
    [ "$(portolan settings export)" = "$before" ]

    portolan repo set shop --quota 9TB
    portolan role grant shop colleague maintainer
    refused 'prefixes.shop.quota: 9TB -> 500GB' portolan settings diff settings.toml
    refused 'prefixes.shop.roles.maintainer: colleague' portolan settings diff settings.toml
    portolan settings apply settings.toml --prune --yes
    [ "$(portolan settings export)" = "$before" ]

    grep -v ^delegated settings.toml >undelegated.toml
    prints 'delegated = ["shop"]' portolan settings apply undelegated.toml --prune --dry-run
}
