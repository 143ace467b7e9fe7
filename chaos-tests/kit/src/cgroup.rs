//! Limits the memory of processes with a cgroup of version 1 or 2. The kernel kills a process that exceeds the limit.

use crate::Result;
use std::fs;
use std::path::{Path, PathBuf};

/// The memory controller of version 1, and the unified hierarchy of version 2.
const V1: &str = "/sys/fs/cgroup/memory";
const V2: &str = "/sys/fs/cgroup";

/// A cgroup that can limit memory.
#[derive(Debug)]
pub struct MemoryGroup {
    folder: PathBuf,
}

impl MemoryGroup {
    /// Whether this process can create such groups.
    #[must_use]
    pub fn is_available() -> bool {
        let controllers = fs::read_to_string(Path::new(V2).join("cgroup.controllers")).unwrap_or_default();
        rustix::process::geteuid().is_root() && (is_version_1() || controllers.contains("memory"))
    }

    /// Creates an empty group with a limit.
    ///
    /// # Errors
    /// When such groups are not available.
    pub fn create(name: &str, limit_bytes: u64) -> Result<Self> {
        if !Self::is_available() {
            return Err("a memory limit requires root, and a kernel with the memory controller of cgroups".into());
        }

        let (parent, limit_file) = if is_version_1() {
            (Self::of(std::process::id())?.folder, "memory.limit_in_bytes")
        } else {
            // In version 2, a group with processes cannot have limited groups below it.
            fs::write(Path::new(V2).join("cgroup.subtree_control"), "+memory")?;
            (PathBuf::from(V2), "memory.max")
        };

        let folder = parent.join(name);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(limit_file), limit_bytes.to_string())?;
        Ok(Self { folder })
    }

    /// The group that contains a process.
    ///
    /// # Errors
    /// When the process has ended, or has no such group.
    pub fn of(pid: u32) -> Result<Self> {
        let (hierarchy, controller) = if is_version_1() { (V1, "memory") } else { (V2, "") };
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        let mut paths = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));

        let found = paths.find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
        let (_, path) = found.ok_or("the process has no memory cgroup")?;
        Ok(Self { folder: Path::new(hierarchy).join(path.trim_start_matches('/')) })
    }

    /// The file to which a process writes its id to enter the group.
    #[must_use]
    pub fn members_file(&self) -> PathBuf {
        self.folder.join("cgroup.procs")
    }

    /// Moves a process into the group. Its previous group keeps counting the memory that it has already.
    ///
    /// # Errors
    /// When the process has ended.
    pub fn add(&self, pid: u32) -> Result<()> {
        Ok(fs::write(self.members_file(), pid.to_string())?)
    }

    /// Removes the group.
    ///
    /// # Errors
    /// While it has a process.
    pub fn remove(&self) -> Result<()> {
        Ok(fs::remove_dir(&self.folder).map_err(|error| format!("cannot remove {}: {error}", self.folder.display()))?)
    }
}

fn is_version_1() -> bool {
    Path::new(V1).join("memory.limit_in_bytes").exists()
}
