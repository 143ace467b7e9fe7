//! `no-inodes NODE`: the disk has free bytes, but another program takes every free inode.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::full_disk::is_small;
use super::kind::{FaultKind, Need, Reach};
use super::processes::restart_if_exited;
use super::world::World;
use crate::Result;
use portolan_test_kit::cluster::Node;
use portolan_test_kit::tmpfs::limit_inodes;
use rustix::fs::statvfs;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;

/// Inodes for the files that the node creates while the limit is lowered. A limit below the number in use is refused.
const SPARE_INODES: u64 = 500;

/// Time after which an inode that the node has freed is taken too.
const INTERVAL: Duration = Duration::from_millis(20);

/// See the module.
pub(super) struct NoInodes;

/// The empty files that take the inodes of a node.
pub(super) struct EmptyFiles {
    node: usize,
    folder: PathBuf,
    previous_limit: u64,
    creator: JoinSet<()>,
}

impl FaultKind for NoInodes {
    const NAME: &'static str = "no-inodes";
    const EFFECT: &'static str = "a disk without free inodes";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::SmallDisk];
    const REACH: Reach = Reach::StopsNode;
    type Undo = EmptyFiles;

    fn is_possible(arguments: &Arguments, world: &World<'_>) -> bool {
        world.node_in(arguments).is_ok_and(|node| is_small(&world.cluster.nodes()[node].data))
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, EmptyFiles)> {
        let node = world.node_in(arguments)?;
        let Node { data, name, .. } = &world.cluster.nodes()[node];
        if !is_small(data) {
            return Err(format!("{} is not on a small disk of its own", data.display()).into());
        }
        let folder = data.join("empty-files");
        fs::create_dir(&folder)?;
        let disk = statvfs(data)?;
        limit_inodes(data, disk.f_files - disk.f_ffree + SPARE_INODES).await?;
        take_inodes(&folder);
        let mut creator = JoinSet::new();
        creator.spawn(keep_taking_inodes(folder.clone()));
        let effect = Effect::stops(format!("the disk of {name} has no free inode"), vec![node]);
        Ok((effect, EmptyFiles { node, folder, previous_limit: disk.f_files, creator }))
    }

    async fn heal(mut files: EmptyFiles, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        files.creator.shutdown().await;
        fs::remove_dir_all(&files.folder)?;
        limit_inodes(&world.cluster.nodes()[files.node].data, files.previous_limit).await?;
        restart_if_exited(world.cluster, files.node, effect).await
    }
}

fn take_inodes(folder: &Path) {
    while File::create(folder.join(rand::random::<u64>().to_string())).is_ok() {}
}

async fn keep_taking_inodes(folder: PathBuf) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        take_inodes(&folder);
    }
}
