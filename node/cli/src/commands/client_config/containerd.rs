//! `hosts.toml` of containerd, which docker reads as well.

use super::files::{FallbackEntry, NO_FALLBACK, ToolConfig, ToolFile};
use super::mirrors::{ClientRegistry, RegistryAddress};
use std::fmt::Write;

const NOTE: &str =
    "containerd needs config_path = \"/etc/containerd/certs.d\" in the registry settings of its CRI plugin.";

/// Without the time limit, each object of a pull waits 30 s for a node that has dropped off the network.
const HOST: &str = "capabilities = [\"pull\", \"resolve\", \"push\"]\ndial_timeout = \"2s\"\n";
pub(super) const MIRROR: &str = "capabilities = [\"pull\", \"resolve\"]\ndial_timeout = \"2s\"\n";

/// The files of containerd.
pub(super) fn config(registry: &ClientRegistry) -> ToolConfig {
    let mut files = files(registry, "containerd", HOST);
    // Without `server`, containerd turns to the other registry after all nodes have failed or refused a pull.
    let server = registry.sources().last().map(|address| last_resort(registry, address)).unwrap_or_default();
    let entries = host_entries(registry, MIRROR);

    for cache in &registry.caches {
        let head = "# Written by `portolan client-config`.\n".to_owned();
        let mut own = folder_with(registry, &format!("containerd/certs.d/{}", cache.host), head);
        let entry = FallbackEntry {
            marker: NO_FALLBACK.to_owned(),
            with_fallback: entries.clone(),
            without_fallback: format!("{NO_FALLBACK}{server}{entries}"),
        };
        if let Some(hosts) = own.last_mut() {
            hosts.add(entry, cache);
        }
        files.extend(own);
    }
    ToolConfig { note: NOTE, files }
}

/// The settings that put an address of the cluster in the place of the original registry.
fn last_resort(registry: &ClientRegistry, address: &RegistryAddress) -> String {
    let login = registry.login.as_ref().map(|login| format!("\n[header]\nAuthorization = \"{login}\"\n"));
    format!("server = \"{}\"\n{MIRROR}{}{}", address.url(), ca_setting(registry, address), login.unwrap_or_default())
}

/// The files of a tool that reads `hosts.toml`. `settings` apply to each node.
pub(super) fn files(registry: &ClientRegistry, tool: &str, settings: &str) -> Vec<ToolFile> {
    folder_with(registry, &format!("{tool}/certs.d/{}", registry.name.host), hosts(registry, settings))
}

fn folder_with(registry: &ClientRegistry, folder: &str, hosts: String) -> Vec<ToolFile> {
    // `hosts.toml` refers to this file, so it comes first.
    let has_tls = registry.sources().iter().chain([&registry.name]).any(|address| address.is_secure);
    let ca = registry.ca.clone().filter(|_| has_tls);
    let ca = ca.map(|ca| ToolFile::new(format!("{folder}/ca.crt"), ca, false));
    let hosts = ToolFile::new(format!("{folder}/hosts.toml"), hosts, registry.login.is_some());
    ca.into_iter().chain([hosts]).collect()
}

/// The addresses in the order of the attempts. The registry itself is the last one.
fn hosts(registry: &ClientRegistry, settings: &str) -> String {
    let text = format!(
        "# Written by `portolan client-config`.\nserver = \"{}\"\n{}",
        registry.name.url(),
        ca_setting(registry, &registry.name)
    );
    text + &host_entries(registry, settings)
}

fn ca_setting(registry: &ClientRegistry, address: &RegistryAddress) -> &'static str {
    registry.ca_for(address).map_or("", |_| "ca = \"ca.crt\"\n")
}

fn host_entries(registry: &ClientRegistry, settings: &str) -> String {
    let mut text = String::new();
    for address in registry.sources() {
        let (url, ca) = (address.url(), ca_setting(registry, address));
        let _ = write!(text, "\n[host.\"{url}\"]\n{settings}{ca}");
        if let Some(login) = &registry.login {
            let _ = write!(text, "\n[host.\"{url}\".header]\nAuthorization = \"{login}\"\n");
        }
    }
    text
}
