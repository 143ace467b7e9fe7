//! Objects of Kubernetes that keep the files of containerd up to date on all machines of a cluster.

use super::containers::logins;
use super::mirrors::ClientRegistry;
use data_encoding::BASE64;
use serde_json::Value;
use std::fmt::Write;

const HEAD: &str = "\
# Written by `portolan client-config`. containerd needs this setting on all machines, for its CRI plugin:
#   config_path = \"/etc/containerd/certs.d\"
";

/// The machines of a region. Words in angle brackets are replaced.
const DAEMON_SET: &str = "\
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: portolan-mirrors-<region>
spec:
  selector:
    matchLabels:
      app: portolan-mirrors
      region: '<region>'
  template:
    metadata:
      labels:
        app: portolan-mirrors
        region: '<region>'
    spec:
      nodeSelector:
        topology.kubernetes.io/region: '<region>'
      tolerations:
      - operator: Exists
      hostNetwork: true
      automountServiceAccountToken: false
      containers:
      - name: mirrors
        image: <image>
        args:
        - client-config
        - containerd
        - --region=<region>
        - --name=<name>
        - --output=/host/etc/containerd/certs.d
        - --every=5m<caches>
        env:
        - name: PORTOLAN_SERVER
          value: <server>
<settings>        securityContext:
          runAsUser: 0
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - name: certs
          mountPath: /host/etc/containerd/certs.d
<mounts>      volumes:
      - name: certs
        hostPath:
          path: /etc/containerd/certs.d
          type: DirectoryOrCreate
<volumes>";

const CA_VARIABLE: &str = "        - name: PORTOLAN_CA\n          value: /etc/portolan/ca/ca.crt\n";
const CA_MOUNT: &str = "        - name: ca\n          mountPath: /etc/portolan/ca\n";
const CA_VOLUME: &str = "      - name: ca\n        configMap:\n          name: portolan-mirrors\n";
const LOGIN_VARIABLES: &str = "        envFrom:\n        - secretRef:\n            name: portolan-mirrors\n";

pub(super) struct RegionMachines<'a> {
    /// Name of the region, also in the label of the machines.
    pub(super) region: &'a str,
    /// The node that they ask first.
    pub(super) server: String,
}

/// The text for `kubectl apply`. Each region has a `DaemonSet`, because a pod cannot read the labels of its machine.
/// `image` has this program.
pub(super) fn manifest(registry: &ClientRegistry, regions: &[RegionMachines<'_>], image: &str) -> String {
    let mut text = HEAD.to_owned();
    if let Some(ca) = &registry.ca {
        let _ = write!(
            text,
            "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: portolan-mirrors\ndata:\n  ca.crt: {}\n---\n",
            quoted(ca)
        );
    }
    if let Some(login) = &registry.login {
        text.push_str(&secrets(&registry.name.host, login));
    }
    let sets: Vec<String> = regions.iter().map(|machines| daemon_set(registry, machines, image)).collect();
    text.push_str(&sets.join("---\n"));
    text
}

/// The same credentials twice: to read the mirrors from the Portolan cluster, and as a pull secret for pods.
fn secrets(host: &str, authorization: &str) -> String {
    let login = BASE64.decode(authorization.trim_start_matches("Basic ").as_bytes()).unwrap_or_default();
    let login = String::from_utf8_lossy(&login);
    let (user, password) = login.split_once(':').unwrap_or_default();
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: portolan-mirrors\nstringData:\n  PORTOLAN_USER: {}\n  \
         PORTOLAN_PASSWORD: {}\n---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: portolan-pull\n\
         type: kubernetes.io/dockerconfigjson\nstringData:\n  .dockerconfigjson: {}\n---\n",
        quoted(user),
        quoted(password),
        quoted(&logins(authorization, std::iter::once(host)).to_string())
    )
}

fn daemon_set(registry: &ClientRegistry, machines: &RegionMachines<'_>, image: &str) -> String {
    let ca = |text| if registry.ca.is_some() { text } else { "" };
    let login = if registry.login.is_some() { LOGIN_VARIABLES } else { "" };
    let settings = format!("{}{login}", ca(CA_VARIABLE));
    let mut caches: Vec<String> =
        registry.caches.iter().map(|cache| format!("\n        - --mirror={}={}", cache.host, cache.prefix)).collect();
    // Without an option, each pod asks for the gates whenever it updates the files.
    let option = registry.falls_back.map(|falls_back| if falls_back { "--fallback" } else { "--no-fallback" });
    caches.extend(option.map(|option| format!("\n        - {option}")));
    let replacements = [
        ("<settings>", settings.as_str()),
        ("<caches>", &caches.concat()),
        ("<mounts>", ca(CA_MOUNT)),
        ("<volumes>", ca(CA_VOLUME)),
        ("<region>", machines.region),
        ("<image>", &quoted(image)),
        ("<name>", &registry.name.host),
        ("<server>", &quoted(&machines.server)),
    ];
    replacements.iter().fold(DAEMON_SET.to_owned(), |text, (word, value)| text.replace(word, value))
}

/// A text as YAML, which has the strings of JSON.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}
