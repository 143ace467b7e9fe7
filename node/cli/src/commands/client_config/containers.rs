//! The files of podman, buildah, skopeo and CRI-O.

use super::files::{NO_FALLBACK, ToolConfig, ToolFile};
use super::mirrors::{ClientRegistry, RegistryAddress};
use serde_json::{Map, Value, json};
use std::fmt::Write;

const NOTE: &str = "podman finds the login of --with-login at --authfile=/etc/containers/portolan-NAME.json.";

/// The files of these tools.
pub(super) fn config(registry: &ClientRegistry) -> ToolConfig {
    let name = &registry.name.host;
    let addresses = || registry.mirrors.iter().chain([&registry.name]);
    let certificate = |address: &RegistryAddress| {
        let ca = registry.ca_for(address)?.to_owned();
        Some(ToolFile::new(format!("containers/certs.d/{}/ca.crt", address.host), ca, false))
    };
    let mut files: Vec<ToolFile> = addresses().filter_map(certificate).collect();
    if let Some(login) = &registry.login {
        let login = logins(login, addresses().map(|address| address.host.as_str()));
        files.push(ToolFile::new(format!("containers/portolan-{name}.json"), format!("{login:#}\n"), true));
    }
    let path = format!("containers/registries.conf.d/portolan-{name}.conf");
    files.push(ToolFile::new(path, registries(registry), false));
    ToolConfig { note: NOTE, files }
}

/// The registry, and the mirrors in the order of the attempts.
fn registries(registry: &ClientRegistry) -> String {
    let entry = |address: &RegistryAddress| {
        let insecure = if address.is_secure { "" } else { "insecure = true\n" };
        format!("location = \"{}\"\n{insecure}", address.host)
    };
    let mut text = format!("# Written by `portolan client-config`.\n[[registry]]\n{}", entry(&registry.name));
    for mirror in &registry.mirrors {
        let _ = write!(text, "\n[[registry.mirror]]\n{}", entry(mirror));
    }
    for (host, prefix) in &registry.caches {
        let mut caches = registry.sources().iter().map(|source| {
            let host = format!("{}/{prefix}", source.host).trim_end_matches('/').to_owned();
            entry(&RegistryAddress { host, ..*source })
        });
        // The tools try the location after all mirrors.
        let location = if registry.falls_back {
            format!("location = \"{host}\"\n")
        } else {
            format!("{NO_FALLBACK}prefix = \"{host}\"\n{}", caches.next_back().unwrap_or_default())
        };
        let _ = write!(text, "\n[[registry]]\n{location}");
        for cache in caches {
            let _ = write!(text, "\n[[registry.mirror]]\n{cache}");
        }
    }
    text
}

/// A login for several registries, in the format of `docker login`.
pub(super) fn logins<'a>(authorization: &str, hosts: impl Iterator<Item = &'a str>) -> Value {
    let login = json!({ "auth": authorization.trim_start_matches("Basic ") });
    let logins: Map<String, Value> = hosts.map(|host| (host.to_owned(), login.clone())).collect();
    json!({ "auths": logins })
}
