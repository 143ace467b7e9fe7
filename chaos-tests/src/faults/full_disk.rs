//! `full-disk NODE`: a large file fills the disk.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::processes::restart_if_exited;
use super::world::World;
use crate::Result;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Remaining space on a full disk, in bytes. It is less than any reserve for metadata.
const FREE_BYTES: u64 = 8 << 20;

/// Maximum size of a disk that may be filled. A larger one is a disk of the machine.
const MAX_DISK_BYTES: u64 = 8 << 30;

/// See the module.
pub(super) struct FullDisk;

/// The file that fills the disk of a node.
pub(super) struct Ballast {
    node: usize,
    path: PathBuf,
}

impl FaultKind for FullDisk {
    const NAME: &'static str = "full-disk";
    const EFFECT: &'static str = "a full disk";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::SmallDisk];
    const REACH: Reach = Reach::StopsNode;
    type Undo = Ballast;

    fn is_possible(arguments: &Arguments, world: &World<'_>) -> bool {
        world.node_in(arguments).is_ok_and(|node| is_small(&world.cluster.nodes()[node].data))
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, Ballast)> {
        let node = world.node_in(arguments)?;
        let portolan_test_kit::cluster::Node { data, name, .. } = &world.cluster.nodes()[node];
        if !is_small(data) {
            return Err(format!("{} is not on a small disk of its own", data.display()).into());
        }
        let path = data.join("ballast");
        let file = File::create(&path)?;
        let bytes = loop {
            let disk = statvfs(data)?;
            let bytes = (disk.f_bavail * disk.f_frsize).saturating_sub(FREE_BYTES).max(1);
            match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
                // The node has written in the meantime.
                Err(Errno::NOSPC) => {}
                filled => break filled.map(|()| bytes)?,
            }
        };
        let description = format!("the disk of {name} is full: {} MiB of ballast", bytes >> 20);
        Ok((Effect::stops(description, vec![node]), Ballast { node, path }))
    }

    async fn heal(ballast: Ballast, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        fs::remove_file(&ballast.path)?;
        restart_if_exited(world.cluster, ballast.node, effect).await
    }
}

/// Whether a folder is on its own small disk, which may be filled.
pub(super) fn is_small(data: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    let is_separate = data.parent().is_some_and(|parent| device(parent) != device(data));
    is_separate && statvfs(data).is_ok_and(|disk| disk.f_blocks * disk.f_frsize <= MAX_DISK_BYTES)
}
