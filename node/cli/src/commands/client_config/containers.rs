//! The files of podman, buildah, skopeo and CRI-O.

use super::files::{FallbackEntry, NO_FALLBACK, ToolConfig, ToolFile, prefix_line};
use super::mirrors::{ClientRegistry, MirroredRegistry, RegistryAddress};
use serde_json::{Map, Value, json};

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
    let mut file = ToolFile::new(path, registries(registry), false);
    for cache in &registry.caches {
        file.add(cache_entry(registry, cache), cache);
    }
    if registry.falls_back != Some(true) {
        file.mirrored = Some(registry.caches.iter().map(|cache| cache.host.clone()).collect());
    }

    files.push(file);
    ToolConfig { note: NOTE, files }
}

fn location(address: &RegistryAddress) -> String {
    let insecure = if address.is_secure { "" } else { "insecure = true\n" };
    format!("location = \"{}\"\n{insecure}", address.host)
}

fn mirrors(addresses: &[RegistryAddress]) -> String {
    addresses.iter().map(|address| format!("\n[[registry.mirror]]\n{}", location(address))).collect()
}

/// The registry, and the mirrors in the order of the attempts.
fn registries(registry: &ClientRegistry) -> String {
    let head = "# Written by `portolan client-config`.\n[[registry]]\n";
    format!("{head}{}{}", location(&registry.name), mirrors(&registry.mirrors))
}

/// The tools try the location after all mirrors. Without the fallback, the last cache is that location.
fn cache_entry(registry: &ClientRegistry, MirroredRegistry { host, prefix, .. }: &MirroredRegistry) -> FallbackEntry {
    let cache_at = |source: &RegistryAddress| {
        let host = format!("{}/{prefix}", source.host).trim_end_matches('/').to_owned();
        RegistryAddress { host, ..*source }
    };
    let mut caches: Vec<RegistryAddress> = registry.sources().iter().map(cache_at).collect();
    let with_fallback = format!("\n[[registry]]\nlocation = \"{host}\"\n{}", mirrors(&caches));

    let marker = format!("{NO_FALLBACK}{}\n", prefix_line(host));
    let last = caches.pop().as_ref().map(location).unwrap_or_default();
    let without_fallback = format!("\n[[registry]]\n{marker}{last}{}", mirrors(&caches));
    FallbackEntry { marker, with_fallback, without_fallback }
}

/// A login for several registries, in the format of `docker login`.
pub(super) fn logins<'a>(authorization: &str, hosts: impl Iterator<Item = &'a str>) -> Value {
    let login = json!({ "auth": authorization.trim_start_matches("Basic ") });
    let logins: Map<String, Value> = hosts.map(|host| (host.to_owned(), login.clone())).collect();
    json!({ "auths": logins })
}
