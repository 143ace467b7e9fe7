//! The CA in the store of the whole system, and warnings about certificates that the tools will refuse.

use super::mirrors::{ClientRegistry, RegistryAddress};
use crate::cli::{ClientConfigArgs, ContainerTool};
use crate::node_route::{NodeRoute, address};
use futures::future::join_all;
use portolan_https::TrustStore;
use portolan_trust::has_root;

/// The folders for further CAs in the families of Red Hat, SUSE, Arch and Debian.
const FOLDERS: &str = "/etc/pki/ca-trust/source/anchors /etc/pki/trust/anchors \\\n    \
                       /etc/ca-certificates/trust-source/anchors /usr/local/share/ca-certificates";

const WHOLE_MACHINE: &str = "after this script, all programs of a machine trust the CA for every host name; restart \
                             dockerd, which reads the CAs of the system only at its start";
const DOCKER_TOKENS: &str = "docker requests tokens with the CAs of the system only. Unless these include this CA, \
                             `docker build` fails with \"certificate signed by unknown authority\", and with the \
                             containerd image store also `docker pull` and `docker push`. Create a script with \
                             --system-trust, or give the nodes a certificate that the machines trust already";
const ONLY_INTERMEDIATE: &str = "the CA is an intermediate one, so the machines need a new file when you renew it; to \
                                 avoid that, give its root with --ca";

/// The part of a script that adds the CA to the store of the system.
pub(super) fn system_script(registry: &str, ca: &str) -> String {
    let name = registry.replace([':', '[', ']'], "_");
    format!(
        r#"
# Lets all programs trust the CA, for every host name.
PATH="$PATH:/usr/sbin"
update=$(command -v update-ca-trust || command -v update-ca-certificates) || {{
    echo "cannot add the CA to the system; install the package ca-certificates" >&2
    exit 1
}}
for folder in {FOLDERS}; do
    if [ -d "$folder" ]; then break; fi
done
mkdir -p "$folder"
cat > "$folder/portolan-{name}.crt" <<'END'
{ca}END
"$update"
echo "If dockerd runs, restart it: systemctl restart docker"
"#
    )
}

/// What the user has to know before the machines get these files.
pub(super) async fn warnings(args: &ClientConfigArgs, registry: &ClientRegistry) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(ca) = registry.ca_for(&registry.name) {
        if args.system_trust {
            warnings.push(WHOLE_MACHINE.to_owned());
        } else if matches!(args.tool, ContainerTool::Docker | ContainerTool::All) {
            warnings.push(DOCKER_TOKENS.to_owned());
        }
        warnings.extend((!has_root(ca)).then(|| ONLY_INTERMEDIATE.to_owned()));
    }

    let checks = registry.mirrors.iter().map(|mirror| refused_host(registry, mirror));
    let refused: Vec<&str> = join_all(checks).await.into_iter().flatten().collect();
    if !refused.is_empty() {
        warnings.push(format!(
            "the tools will refuse the certificates of {}, and cannot fail over to these nodes. Add each address to \
             the certificate of its node and give the CA with --ca, or omit --region and use a load balancer",
            refused.join(", ")
        ));
    }
    warnings
}

/// Checks a node like the tools, which need its own address in its certificate.
async fn refused_host<'a>(registry: &ClientRegistry, mirror: &'a RegistryAddress) -> Option<&'a str> {
    let url = address(&mirror.url()).filter(|_| mirror.is_secure)?;
    let trust = match &registry.ca {
        Some(ca) => TrustStore::from_pem(ca.as_bytes(), "--ca").ok()?.and_system(),
        None => TrustStore::from_system().ok()?,
    };
    NodeRoute::trusting(url, trust).ok()?.refuses_certificate().await.then_some(&mirror.host)
}
