//! Arguments of `portolan client-config`.

use super::arguments::{ServerArgs, duration, region, repo_prefix};
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// Shortest interval between two updates of the files.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `portolan client-config`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without --region, the files only let the tool trust the CA in --ca. With it, the tool pulls from the nearest nodes, also
by a --name that does not exist.

The folder in --output replaces /etc/containerd/certs.d, /etc/docker/certs.d or /etc/containers, and for all tools /etc.

Examples:
  portolan client-config all --region eu-west --name registry.example | ssh root@worker-1 sh
  portolan client-config containerd --region eu-west --output /etc/containerd/certs.d --every 5m
  portolan client-config kubernetes --name registry.example --image example.org/portolan | kubectl apply -f -")]
pub struct ClientConfigArgs {
    /// Tool to configure
    #[arg(value_name = "TOOL")]
    pub(crate) tool: ContainerTool,
    /// Region of the client machines, which try the nodes of this region first [default: configure no mirrors; with
    /// kubernetes, all regions]
    #[arg(long, value_name = "REGION", value_parser = region)]
    pub(crate) region: Option<String>,
    /// Registry address that image names begin with [default: the address in --server]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = registry)]
    pub(crate) name: Option<String>,
    /// Pull the images of another registry through its cache, which needs `upstream set --mirror-of HOST`
    #[arg(long, value_name = "HOST=PREFIX", value_parser = cache)]
    pub(crate) mirror: Vec<(String, String)>,
    /// Never fall back to the original registry of a --mirror, so that clients cannot bypass a gate or a quarantine
    /// [default: if a gate with `--caches all` covers the cache, or if the old files have no fallback]
    #[arg(long, requires = "mirror")]
    pub(crate) no_fallback: bool,
    /// Fall back to the original registry of each --mirror, even if clients then bypass a gate
    #[arg(long, conflicts_with = "no_fallback")]
    pub(crate) fallback: bool,
    /// Also write the credentials with which you run this command into the tool's files, so that the tool can pull
    /// private images
    #[arg(long)]
    pub(crate) with_login: bool,
    /// Also add the cluster's CA to the system store, which docker requires; all programs then trust that CA for every
    /// host name
    #[arg(long, conflicts_with = "output")]
    pub(crate) system_trust: bool,
    /// Write the files to this folder, instead of printing a script that writes them
    #[arg(long, value_name = "DIR")]
    pub(crate) output: Option<PathBuf>,
    /// With kubernetes, the image of Portolan in a registry that the machines reach
    #[arg(long, value_name = "IMAGE", default_value = concat!("portolan:", env!("CARGO_PKG_VERSION")))]
    pub(crate) image: String,
    /// Update the files at this interval until the command is stopped, such as 5m
    #[arg(long, value_name = "TIME", value_parser = interval, requires = "output")]
    pub(crate) every: Option<Duration>,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// A tool that pulls images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ContainerTool {
    /// containerd, also below Kubernetes
    Containerd,
    /// Docker
    Docker,
    /// podman, buildah, skopeo and CRI-O
    Podman,
    /// The machines of a Kubernetes cluster
    Kubernetes,
    /// containerd, Docker and podman
    All,
}

/// Parses the address of a registry, which becomes a part of scripts and paths.
fn registry(text: &str) -> Result<String, String> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let has_valid_port = port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port != 0));
    if portolan_trust::is_host(host) && !host.starts_with('*') && has_valid_port {
        Ok(text.to_owned())
    } else {
        Err("expected a host with an optional port, such as registry.example.org:5000".to_owned())
    }
}

/// Parses an interval between updates.
fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text).map_err(|error| error.to_string())?;
    if interval >= SHORTEST_INTERVAL { Ok(interval) } else { Err("expected at least 1s".to_owned()) }
}

fn cache(text: &str) -> Result<(String, String), String> {
    let (host, prefix) = text.split_once('=').ok_or("expected HOST=PREFIX, such as docker.io=hub")?;
    Ok((registry(host)?, repo_prefix(prefix)?.as_str().to_owned()))
}
#[cfg(test)]
mod tests {
    use super::{interval, registry};

    #[test]
    fn names_that_a_shell_would_interpret_are_refused() {
        for (name, is_valid) in [
            ("registry.example.org", true),
            ("registry.example.org:5000", true),
            ("10.0.1.10:5000", true),
            ("[fd00::1]:5000", true),
            ("registry.example.org:", false),
            ("registry.example.org:0", false),
            ("*.example.org", false),
            ("a;reboot", false),
            ("$(reboot)", false),
            ("../etc", false),
            ("", false),
        ] {
            assert_eq!(registry(name).is_ok(), is_valid, "{name:?}");
        }
        assert!(interval("1s").is_ok() && interval("0s").is_err());
    }
}
