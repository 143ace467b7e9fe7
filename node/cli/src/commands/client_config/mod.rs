//! `portolan client-config`: lets the container tools of machines trust the cluster, and pull from the nearest region.
//!
//! `mirrors` selects the nodes, `containerd`, `docker` and `containers` create the files of their tools, `files` writes
//! them, and `kubernetes` creates objects that run this command on all machines of a cluster. `trust` checks the
//! certificates.

mod containerd;
mod containers;
mod docker;
mod files;
mod kubernetes;
mod mirrors;
mod trust;

use super::cluster::failover::FailoverClient;
use super::terminal::print_line;
use crate::cli::{ClientConfigArgs, ContainerTool};
use crate::client::{ClientError, NodeClient};
use crate::known_servers::KnownServers;
use files::{ToolConfig, script, write_changed};
use kubernetes::{RegionMachines, manifest};
use mirrors::{ClientRegistry, MirroredRegistry, RegistryAddress, regions, select};
use portolan_api::endpoints::gates::LIST_GATES;
use portolan_api::endpoints::lifecycle::READ_LIFECYCLE;
use portolan_api::endpoints::upstreams::LIST_UPSTREAMS;
use portolan_config::own_address::is_loopback;
use portolan_config::own_node::authorities_of;
use portolan_config::text_file::read_text;
use portolan_process::docker_config::registry_names;
use portolan_process::error::{CommandError, UsageError};
use portolan_process::shutdown::StopSignal;
use portolan_registry::OpenEnum;
use portolan_registry::gates::{CacheMode, GateReport};
use portolan_trust::CertificateFacts;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Prints a script that configures the tool, or writes its files.
///
/// # Errors
/// Fails if the arguments are invalid, the CA cannot be read, no node answers, or a file cannot be written.
pub async fn run(args: &ClientConfigArgs) -> Result<(), CommandError> {
    if args.tool == ContainerTool::Docker && !args.mirror.is_empty() {
        if args.no_fallback {
            eprintln!("docker always falls back to the original registry; only a firewall can prevent that");
        }
        return Err(CommandError::Usage(UsageError::DockerMirror));
    }
    if args.tool == ContainerTool::All && args.no_fallback {
        eprintln!("warning: --no-fallback does not apply to docker, which still pulls from the original registry");
    }
    let mut source = RegistrySource::new(args).await?;
    if args.system_trust
        && (source.ca.is_none() && source.remembered_ca.is_none() || args.tool == ContainerTool::Kubernetes)
    {
        return Err(CommandError::Usage(UsageError::SystemTrust));
    }
    if args.tool == ContainerTool::Kubernetes {
        return source.print_for_kubernetes().await;
    }
    match (&args.output, args.every) {
        (None, _) => {
            let registry = source.read().await?;
            let mut text = script(&registry.name.host, &configs(args.tool, &registry));
            if let Some(ca) = registry.ca.as_deref().filter(|_| args.system_trust) {
                text += &trust::system_script(&registry.name.host, ca);
            }
            Ok(print_line(text.trim_end())?)
        }
        (Some(folder), None) => source.read().await.and_then(|registry| update(args.tool, folder, &registry)),
        (Some(folder), Some(interval)) => {
            let stop = StopSignal::watch(false)?;
            let updates = Box::pin(source.keep_updated(folder, interval));
            let result = stop.token().run_until_cancelled(updates).await;
            stop.finish().await;
            result.unwrap_or(Ok(()))
        }
    }
}

/// The files of a tool.
fn configs(tool: ContainerTool, registry: &ClientRegistry) -> Vec<ToolConfig> {
    match tool {
        ContainerTool::Containerd => vec![containerd::config(registry)],
        ContainerTool::Docker => vec![docker::config(registry)],
        ContainerTool::Podman => vec![containers::config(registry)],
        ContainerTool::All => {
            vec![containerd::config(registry), docker::config(registry), containers::config(registry)]
        }
        ContainerTool::Kubernetes => Vec::new(),
    }
}

/// The folder below `/etc` that `--output` replaces.
const fn folder_below_etc(tool: ContainerTool) -> &'static str {
    match tool {
        ContainerTool::Containerd => "containerd/certs.d/",
        ContainerTool::Docker => "docker/certs.d/",
        ContainerTool::Podman => "containers/",
        ContainerTool::All | ContainerTool::Kubernetes => "",
    }
}

/// Writes the changed files, and prints their paths.
fn update(tool: ContainerTool, folder: &Path, registry: &ClientRegistry) -> Result<(), CommandError> {
    for path in write_changed(folder, folder_below_etc(tool), &configs(tool, registry))? {
        print_line(&format!("updated {}", path.display()))?;
    }
    Ok(())
}

/// The arguments of the command, and the nodes that know the mirrors.
struct RegistrySource<'a> {
    args: &'a ClientConfigArgs,
    client: FailoverClient,
    /// The address in the names of images.
    name: RegistryAddress,
    /// File with the CA certificates for HTTPS. It changes when the cluster replaces its CA.
    ca: Option<&'a Path>,
    /// The CA certificates of the last login, for a command without that file.
    remembered_ca: Option<&'static str>,
    /// `Authorization` header for the pulls.
    login: Option<String>,
    has_warned: bool,
}

impl<'a> RegistrySource<'a> {
    async fn new(args: &'a ClientConfigArgs) -> Result<Self, CommandError> {
        let client = NodeClient::from_args(&args.server)?;
        let login = client.given_login().filter(|_| args.with_login).map(str::to_owned);
        if args.with_login && login.is_none() {
            return Err(CommandError::Usage(UsageError::LoginMissing));
        }
        if args.no_fallback {
            warn_about_missing_caches(&client, args).await;
        }
        let server = args.server.server.as_str();
        let ca = args.server.ca.as_deref().or_else(|| authorities_of(server));
        // Without a scheme, the CA of this machine's node says that it has HTTPS. The node may not run yet.
        let is_secure = !server.contains("://") && ca.is_some() || client.speaks_tls().await;
        let (host, port) = client.host();
        let host = args.name.clone().or_else(|| registry_names(&host, port).into_iter().next()).unwrap_or(host);
        let name = RegistryAddress { is_secure, host };
        let remembered_ca = KnownServers::get().authorities_of(&client.route().origin());
        Ok(Self { args, client: FailoverClient::new(client), name, ca, remembered_ca, login, has_warned: false })
    }

    /// The registry with its present mirrors, if the command has a region.
    async fn read(&mut self) -> Result<ClientRegistry, CommandError> {
        let mirrors = self.mirrors().await?;
        let mut registry = self.registry(mirrors)?;
        for cache in registry.caches.iter_mut().filter(|cache| cache.falls_back.is_none()) {
            self.follow_gates(cache).await?;
        }

        if !self.has_warned {
            self.has_warned = true;
            for warning in trust::warnings(self.args, &registry).await {
                eprintln!("warning: {warning}");
            }
        }
        Ok(registry)
    }

    /// Rules out the fallback of a cache whose gate refuses pulls, or whose gates are unknown.
    async fn follow_gates(&self, cache: &mut MirroredRegistry) -> Result<(), CommandError> {
        let gated = is_gated(self.client.current(), &cache.prefix).await;
        let reason = match gated {
            Ok(false) => return Ok(()),
            Ok(true) => {
                cache.falls_back = Some(false);
                format!("a gate checks all pulls of {}", cache.prefix)
            }
            // The next update asks again.
            Err(error) if error.is_temporary() && self.args.every.is_some() => return Err(error.into()),
            Err(error) => {
                cache.are_gates_unknown = true;
                format!("the gates of {} are unknown ({})", cache.prefix, error.reason())
            }
        };

        if !self.has_warned {
            let host = &cache.host;
            eprintln!("note: containerd and podman get no fallback to {host}, because {reason}; --fallback adds it");
        }
        Ok(())
    }

    async fn mirrors(&mut self) -> Result<Vec<RegistryAddress>, CommandError> {
        let Some(region) = &self.args.region else { return Ok(Vec::new()) };
        let report = self.client.ask().await?.report;
        // A script may be meant for other machines.
        let machine = self.args.output.as_ref().map(|_| portolan_config::own_address::host_name());
        select(&report, region, machine.as_deref()).map_err(CommandError::Usage)
    }

    fn registry(&self, mirrors: Vec<RegistryAddress>) -> Result<ClientRegistry, CommandError> {
        let is_secure = mirrors.first().map_or(self.name.is_secure, |nearest| nearest.is_secure);
        let name = RegistryAddress { is_secure, host: self.name.host.clone() };
        let ca = self.ca.map(read_authorities).transpose()?.or_else(|| self.remembered_ca.map(str::to_owned));

        let falls_back = (self.args.fallback || self.args.no_fallback).then_some(self.args.fallback);
        let caches = self.args.mirror.iter().cloned().map(|(host, prefix)| MirroredRegistry {
            host,
            prefix,
            falls_back,
            are_gates_unknown: false,
        });
        Ok(ClientRegistry { name, mirrors, ca, login: self.login.clone(), caches: caches.collect(), falls_back })
    }

    /// Updates the files for ever. While no node answers, they stay as they are.
    async fn keep_updated(&mut self, folder: &Path, interval: Duration) -> Result<(), CommandError> {
        let mut last_problem = None;
        loop {
            let problem = match self.read().await {
                Ok(registry) => {
                    update(self.args.tool, folder, &registry)?;
                    None
                }
                Err(CommandError::Client(error)) if error.is_temporary() => Some(error.to_string()),
                Err(error) => return Err(error),
            };
            if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem) {
                eprintln!("portolan: {problem}; the files stay as they are");
            }
            last_problem = problem;
            tokio::time::sleep(interval).await;
            // The operator may have replaced the CA. If its file cannot be read now, `read` reports that.
            let _ = self.client.renew_trust();
        }
    }

    async fn print_for_kubernetes(&mut self) -> Result<(), CommandError> {
        if self.args.output.is_some() {
            return Err(CommandError::Usage(UsageError::KubernetesOutput));
        }
        let report = self.client.ask().await?.report;
        let wanted = self.args.region.as_deref();
        let machines = |region| {
            let nearest = select(&report, region, None)?.into_iter().next().map(|nearest| nearest.url());
            let given = Some(self.args.server.server.clone()).filter(|server| !is_loopback(server));
            Ok::<_, UsageError>(RegionMachines { region, server: given.or(nearest).unwrap_or_default() })
        };
        let regions = wanted.map_or_else(|| regions(&report).into_iter().collect(), |region| vec![region]);
        let machines: Result<Vec<_>, _> = regions.into_iter().map(machines).collect();
        let text = manifest(&self.registry(Vec::new())?, &machines.map_err(CommandError::Usage)?, &self.args.image);
        Ok(print_line(text.trim_end())?)
    }
}

/// Whether a gate may refuse pulls through a cache, which a fallback would then get from the original registry.
async fn is_gated(client: &NodeClient, prefix: &str) -> Result<bool, ClientError> {
    let refuses_pulls = |gate: &GateReport| {
        !gate.rehearse && gate.caches.as_ref().is_some_and(|mode| !matches!(mode, OpenEnum::Known(CacheMode::Moves)))
    };
    let listed = client.call(&LIST_GATES, &[("prefix", prefix)]).await?;
    if listed.data.gates.iter().any(refuses_pulls) {
        return Ok(true);
    }

    // The list silently omits the gates of repositories that the client may not read. This request is refused instead.
    match client.call(&READ_LIFECYCLE, &[("prefix", prefix)]).await {
        Err(error) if error.is_denial() => Err(error),
        _ => Ok(false),
    }
}

/// Without the fallback, a mistake in `--mirror` stops all pulls. The robot of a machine may not list the upstreams, and
/// gets no warning.
async fn warn_about_missing_caches(client: &NodeClient, args: &ClientConfigArgs) {
    let Ok(listed) = client.call(&LIST_UPSTREAMS, &[]).await else { return };
    for (host, prefix) in &args.mirror {
        match listed.data.upstreams.iter().find(|upstream| upstream.prefix == *prefix) {
            None => {
                eprintln!("warning: {prefix} is no cache, so pulls from {host} may fail; see `portolan upstream ls`");
            }
            Some(cache) if args.tool != ContainerTool::Podman && cache.mirror_of.as_ref() != Some(host) => {
                eprintln!("warning: containerd needs `portolan upstream set {prefix} --mirror-of {host}`");
            }
            Some(_) => {}
        }
    }
}

/// Reads CA certificates for the clients.
fn read_authorities(path: &Path) -> Result<String, CommandError> {
    let text = read_text(path).map_err(CommandError::file(path))?;
    CertificateFacts::from_pem(&text)
        .map_err(|error| CommandError::file(path)(io::Error::new(io::ErrorKind::InvalidData, error.to_string())))?;
    portolan_pem::only_certificates(text.as_bytes()).map_err(io::Error::other).map_err(CommandError::file(path))
}

#[cfg(test)]
mod tests;
