//! The files of Docker.

use super::containerd;
use super::files::ToolConfig;
use super::mirrors::ClientRegistry;

const NOTE: &str =
    "docker's pulls fail over from version 28 on, with the containerd image store. Older versions only read ca.crt.";

/// The files of Docker. Old versions ignore `hosts.toml`. Pushes go to the name of the registry, because docker sends
/// the login of its user to no other host.
pub(super) fn config(registry: &ClientRegistry) -> ToolConfig {
    ToolConfig { note: NOTE, files: containerd::files(registry, "docker", containerd::MIRROR) }
}
