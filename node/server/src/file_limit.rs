//! Divides the open files that the process may have. A node exits if Raft cannot open a file, so clients get only the
//! files that remain after the databases and the other nodes.

use portolan_config::config::NodeConfig;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Number of files with which no default setting is lowered.
const RECOMMENDED_FILES: usize = 16_384;
/// The reserve takes 1/`SHARE` of the files. The databases and the transfers between nodes may take as many again.
const SHARE: usize = 5;
/// Bounds of the reserve, which is for files that no setting limits: write-ahead logs, snapshots, the audit log, and
/// connections to members and other servers.
const MIN_RESERVE: usize = 96;
const MAX_RESERVE: usize = 4_096;

/// A setting that limits open files.
struct FileSetting<'c> {
    key: &'static str,
    value: &'c mut usize,
    /// Number of files for each unit of the value.
    files_each: usize,
}

/// Raises the soft limit of open files to the hard limit, and lowers the settings that would exceed it.
pub fn fit_settings(config: &mut NodeConfig) {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let files = if raised.is_ok() { limit.maximum } else { limit.current };
    let Some(files) = files.and_then(|files| usize::try_from(files).ok()) else { return };
    let lowered = divide(files, config);
    if !lowered.is_empty() {
        tracing::warn!(
            files,
            enough = RECOMMENDED_FILES,
            lowered = lowered.join(", "),
            "the limit of open files (ulimit -n) is low; the node serves fewer clients at a time"
        );
    }
}

/// Limit of concurrent TLS handshakes with clients. Further connections wait in the listen queue.
pub(crate) fn client_handshakes(config: &NodeConfig) -> usize {
    (config.registry.limits.connections / 2).clamp(16, 256)
}

/// Limit of connections to the ops port, which serves a few scrapers and probes.
pub(crate) fn ops_connections(config: &NodeConfig) -> usize {
    (config.registry.limits.connections / 2).clamp(16, 64)
}

/// Returns the lowered settings with their new values.
fn divide(files: usize, config: &mut NodeConfig) -> Vec<String> {
    let mut database_files = config.storage.max_open_files as usize;
    let mut of_cluster = [
        // The Raft log and the state.
        FileSetting { key: "storage.max_open_files", value: &mut database_files, files_each: 2 },
        FileSetting { key: "peer.max_handshakes", value: &mut config.peer.limits.max_handshakes, files_each: 1 },
        FileSetting { key: "replication.max_served", value: &mut config.replication.max_served, files_each: 1 },
        FileSetting { key: "replication.max_fetches", value: &mut config.replication.max_fetches, files_each: 1 },
    ];
    let mut lowered = lower(&mut of_cluster, files / SHARE);
    let reserved = (files / SHARE).clamp(MIN_RESERVE, MAX_RESERVE) + needed(&of_cluster, usize::MAX);
    config.storage.max_open_files = database_files as u32;

    let remaining = files.saturating_sub(reserved);
    let handshakes = if config.public.tls.is_some() { client_handshakes(config) } else { 0 };
    // These two shrink with the connections.
    let of_listeners = (ops_connections(config) + handshakes).min(remaining / SHARE);
    let limits = &mut config.registry.limits;
    let mut of_clients = [
        FileSetting { key: "limits.connections", value: &mut limits.connections, files_each: 1 },
        FileSetting { key: "limits.downloads", value: &mut limits.downloads, files_each: 1 },
        // As many sessions keep their file open between two requests, and for their mirrors.
        FileSetting { key: "limits.uploads", value: &mut limits.uploads, files_each: 3 },
    ];
    lowered.extend(lower(&mut of_clients, remaining - of_listeners));
    lowered
}

/// Lowers the highest settings to one ceiling, with which all fit into `files`. So transfers are lowered only together
/// with connections, and a client waits for a connection instead of getting 429.
fn lower(settings: &mut [FileSetting<'_>], files: usize) -> Vec<String> {
    let mut ceiling = files.max(1);
    while ceiling > 1 && needed(settings, ceiling) > files {
        ceiling -= ceiling.div_ceil(100);
    }
    let mut lowered = Vec::new();
    for setting in settings.iter_mut().filter(|setting| *setting.value > ceiling) {
        *setting.value = ceiling;
        lowered.push(format!("{} = {ceiling}", setting.key));
    }
    lowered
}

fn needed(settings: &[FileSetting<'_>], ceiling: usize) -> usize {
    settings.iter().map(|setting| ceiling.min(*setting.value) * setting.files_each).sum()
}

#[cfg(test)]
mod tests {
    use super::{FileSetting, lower};

    #[test]
    fn the_highest_settings_are_lowered_until_all_fit() {
        for (files, expected) in [(1 << 30, (90, 10)), (110, (90, 10)), (70, (50, 10)), (24, (8, 8)), (0, (1, 1))] {
            let (mut connections, mut uploads) = (90, 10);
            let mut settings = [
                FileSetting { key: "connections", value: &mut connections, files_each: 1 },
                FileSetting { key: "uploads", value: &mut uploads, files_each: 2 },
            ];
            assert_eq!(lower(&mut settings, files).is_empty(), files >= 110);
            assert_eq!((connections, uploads), expected, "{files} files");
        }
    }
}
