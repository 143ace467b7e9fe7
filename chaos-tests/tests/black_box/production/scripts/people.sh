# Keycloak and Samba at id.example.org. In both, the account `dev` is in the group `developers`.

password=Correct-horse-1
users=CN=Users,DC=example,DC=org

# Its client requires PKCE.
start_keycloak() {
    cp -a /opt/tools/keycloak/. keycloak
    mkdir -p keycloak/data/import
    cat >keycloak/data/import/corp-realm.json <<END
{
  "realm": "corp",
  "enabled": true,
  "groups": [{"name": "developers"}],
  "users": [{
    "username": "dev", "enabled": true, "email": "dev@example.org", "firstName": "dev", "lastName": "dev",
    "groups": ["/developers"], "credentials": [{"type": "password", "value": "$password"}]
  }],
  "clients": [{
    "clientId": "portolan", "secret": "secret", "redirectUris": ["https://$REGISTRY/login/callback"],
    "attributes": {"oauth2.device.authorization.grant.enabled": "true", "pkce.code.challenge.method": "S256"},
    "protocolMappers": [{
      "name": "groups", "protocol": "openid-connect", "protocolMapper": "oidc-group-membership-mapper",
      "config": {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"}
    }]
  }]
}
END
    serve keycloak env JAVA_OPTS_APPEND='-Xmx768m -XX:TieredStopAtLevel=1' keycloak/bin/kc.sh start --optimized \
        --import-realm --cache local --hostname https://id.example.org --https-port 443 \
        --https-certificate-file /mnt/company/id.pem --https-certificate-key-file /mnt/company/id.key
    within=500 eventually curl -fsS --cacert /mnt/company/root.pem https://id.example.org/realms/corp/.well-known/openid-configuration
}

# browse URL [OPTION...]: leaves the page in the file `page`.
browse() { curl -fsSL --cookie cookies --cookie-jar cookies --output page "$@"; }

# submit OPTION...: sends the first form on a page of Keycloak.
submit() {
    local action
    action="$(grep -m 1 -oP 'action="\K[^"]+' page | sed 's/&amp;/\&/g; s#^/#https://id.example.org/#')"
    browse "$action" "$@"
}

open_account_page() {
    rm -f cookies
    browse "https://$REGISTRY/login/id?next=/ui/account" && submit -d "username=dev&password=$password"
}

use_the_console() {
    # The first sign-in loads much of Keycloak, and may exceed the time limit of the node.
    eventually open_account_page
    has 'Get a sign-in token' <page

    browse "https://$REGISTRY/ui/account" -H "Origin: https://$REGISTRY" -d 'change=secret&label=laptop&ttl=&networks='
    has ptl_ <page
    portolan secret ls dev --json | jq -r '.. | .ends_at? // empty' >ends
    echo $((($(date -d "$(<ends)" +%s) - $(date +%s) + 43200) / 86400)) days | has '30 days'
}

use_the_device_flow() {
    export DOCKER_CONFIG=/root/dev REGISTRY_AUTH_FILE=/root/dev/config.json
    portolan login "$REGISTRY" >login.log 2>&1 &
    local login=$!

    rm cookies
    browse "$(eventually grep -o 'https://id.*' login.log)"
    submit -d "username=dev&password=$password"
    submit -d "accept=Yes&code=$(grep -oP 'name="code" value="\K[^"]+' page)"
    wait "$login"

    check_roles
}

check_roles() {
    push team/app:v2
    portolan repo ls | has team/app
    refused 403 push other/app:v1
}

# `developers` is a member of `staff`.
start_samba() {
    rm /etc/samba/smb.conf
    mount -t tmpfs tmpfs /var/lib/samba
    samba-tool domain provision --realm EXAMPLE.ORG --domain EXAMPLE --host-name id --host-ip 192.0.2.1 \
        --adminpass "$password" --dns-backend NONE --option 'server services = ldap' \
        --option 'vfs objects = dfs_samba4 acl_xattr xattr_tdb' --option 'tls cafile = /mnt/ca.pem' \
        --option 'tls certfile = /mnt/company/id.pem' --option 'tls keyfile = /mnt/company/id.key'

    samba-tool user add dev "$password"
    samba-tool group add developers
    samba-tool group add staff
    samba-tool group addmembers developers dev
    samba-tool group addmembers staff developers
    serve samba samba --foreground --debug-stdout --model single
}

# use_the_directory OPTION...
use_the_directory() {
    echo "$password" >bind
    eventually portolan provider set corp --ldap ldaps://id.example.org --ca-file /mnt/ca.pem --users "$users" \
        --groups "$users" --bind-dn "CN=Administrator,$users" --bind-password-file bind "$@"
    portolan group add staff --provider corp --group "CN=staff,$users"
    portolan role grant team staff writer

    export DOCKER_CONFIG=/root/dev REGISTRY_AUTH_FILE=/root/dev/config.json
    refused 'wrong name' portolan login "$REGISTRY" -u dev --password-stdin <<<wrong
    portolan login "$REGISTRY" -u dev --password-stdin <bind
    check_roles

    # The login is a token, so a logout also ends its copies.
    cp -r "$DOCKER_CONFIG" copied
    DOCKER_CONFIG=copied portolan whoami | has 'user dev'
    portolan logout | has "removed the login for $REGISTRY"
    DOCKER_CONFIG=copied refused 'requires credentials' portolan whoami
}
