//! Shrinks the limits whose buffers would exceed the memory of a small machine or container. The kernel would kill the
//! node, where a refusal with 429 lets the other clients finish.

use portolan_config::config::NodeConfig;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The memory for which the default limits are made.
const RECOMMENDED_BYTES: u64 = 4 << 30;
/// The kernel keeps a part of a machine with that memory for itself.
const ENOUGH_BYTES: u64 = RECOMMENDED_BYTES / 8 * 7;
/// Below this, lower limits save little, because an idle node needs most of the memory.
const MIN_BYTES: u64 = 256 << 20;

/// Lowers the limits that are not configured, in proportion to the memory that the process may use.
pub fn fit_settings(config: &mut NodeConfig) {
    let Some(bytes) = usable_bytes(Path::new("/")) else { return };
    let lowered: Vec<String> = shrink(bytes, config).iter().map(|(key, value)| format!("{key} = {value}")).collect();
    if !lowered.is_empty() {
        tracing::info!(
            memory_mib = bytes >> 20,
            lowered = lowered.join(", "),
            "the node has less than 4 GiB of memory, and runs fewer transfers at a time; configure a limit to override it"
        );
    }
}

/// Returns the keys that [`fit_settings`] would lower in this process, with their values.
#[must_use]
pub fn lowered_settings(mut config: NodeConfig) -> Vec<(&'static str, u64)> {
    usable_bytes(Path::new("/")).map(|bytes| shrink(bytes, &mut config)).unwrap_or_default()
}

/// Returns the lowered settings with their new values.
fn shrink(bytes: u64, config: &mut NodeConfig) -> Vec<(&'static str, u64)> {
    if bytes >= ENOUGH_BYTES {
        return Vec::new();
    }
    let NodeConfig { registry, replication, configured_limits, .. } = config;
    let mut shrinker = LimitShrinker { bytes: bytes.max(MIN_BYTES), configured_limits, lowered: Vec::new() };

    for (key, count) in [
        ("limits.downloads", &mut registry.limits.downloads),
        ("limits.uploads", &mut registry.limits.uploads),
        ("replication.batches", &mut replication.batches),
        ("replication.delta_jobs", &mut replication.delta_jobs),
        ("replication.max_fetches", &mut replication.max_fetches),
        ("replication.max_passthroughs", &mut replication.max_passthroughs),
        ("replication.max_served", &mut replication.max_served),
    ] {
        *count = shrinker.lower(key, *count as u64) as usize;
    }
    for (key, size) in [
        ("replication.delta_cache_bytes", &mut replication.delta_cache_bytes),
        ("replication.max_cold_bytes", &mut replication.max_cold_bytes),
    ] {
        *size = shrinker.lower(key, *size);
    }
    shrinker.lowered
}

struct LimitShrinker<'c> {
    bytes: u64,
    configured_limits: &'c BTreeSet<String>,
    lowered: Vec<(&'static str, u64)>,
}

impl LimitShrinker<'_> {
    /// Returns the new value of a setting.
    fn lower(&mut self, key: &'static str, value: u64) -> u64 {
        if self.configured_limits.contains(key) {
            return value;
        }
        let share = (value * self.bytes / RECOMMENDED_BYTES).max(1);
        self.lowered.push((key, share));
        share
    }
}

/// The memory of the machine, or the lowest limit of the cgroups that contain this process. `root` has `proc` and `sys`.
fn usable_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let mut limits = Vec::from_iter(machine_bytes(&read(&root.join("proc/meminfo"))));

    for line in read(&root.join("proc/self/cgroup")).lines() {
        let (hierarchy, files, group): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group),
            _ => continue,
        };

        // A container may see its own group as the top of the hierarchy, without the folders of this path.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let folder = root.join(hierarchy).join(ancestor);
            limits.extend(files.iter().filter_map(|file| read(&folder.join(file)).trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

fn machine_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{NodeConfig, fs, shrink, usable_bytes};

    const MIB: u64 = 1 << 20;

    /// The memory in MiB on a machine with 8 GiB, and with these files below `/sys/fs/cgroup`.
    fn usable_mib(membership: &str, files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        write("proc/meminfo", "MemTotal:        8388608 kB\nMemFree:  1 kB\n");
        write("proc/self/cgroup", membership);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        usable_bytes(root.path()).unwrap() / MIB
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_of_all_enclosing_cgroups_counts() {
        assert_eq!(usable_mib("0::/a/b\n", &[("a/b/memory.max", "max\n")]), 8_192);
        assert_eq!(usable_mib("0::/a/b\n", &[("a/b/memory.max", "max\n"), ("a/memory.max", "536870912\n")]), 512);
        assert_eq!(usable_mib("0::/\n", &[("memory.max", "1073741824\n"), ("memory.high", "536870912\n")]), 512);

        let limit = "memory/memory.limit_in_bytes";
        assert_eq!(usable_mib("4:memory:/docker/1\n1:cpu:/\n0::/\n", &[(limit, "536870912\n")]), 512);
        assert_eq!(usable_mib("4:memory:/\n", &[(limit, "9223372036854771712\n")]), 8_192);
    }

    fn config(limits: &str) -> NodeConfig {
        let node = "[node]\nname = 'one'\ndata_dir = '/data'\n[cluster]\ncreate = true\n[peer]\nadvertise = 'one:7000'";
        NodeConfig::parse(&format!("{node}\n[public]\nplain_http = true\n[limits]\n{limits}"), []).unwrap()
    }

    #[test]
    fn only_limits_that_are_not_configured_shrink() {
        let mut config = config("uploads = 256");

        let lowered = shrink(512 * MIB, &mut config);

        assert_eq!((config.registry.limits.downloads, config.registry.limits.uploads), (128, 256));
        assert_eq!((config.replication.delta_jobs, config.replication.max_cold_bytes), (1, 32 * MIB));
        assert_eq!(lowered[..2], [("limits.downloads", 128), ("replication.batches", 1)]);
    }

    #[test]
    fn a_machine_with_4_gib_keeps_its_limits() {
        assert!(shrink(3_800 * MIB, &mut config("")).is_empty());
    }
}
