//! `lose-blobs NODE`: a running node loses all blob files whose blobs another intact node has too. It has to fetch them
//! again automatically.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Reach};
use super::rot::redundant_files;
use super::world::World;
use crate::Result;
use std::fs;

/// See the module.
pub(super) struct LoseBlobs;

impl FaultKind for LoseBlobs {
    const NAME: &'static str = "lose-blobs";
    const EFFECT: &'static str = "the removal of a running node's blob files, except for only copies";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const REACH: Reach = Reach::BlobFiles;
    type Undo = ();

    fn is_possible(arguments: &Arguments, world: &World<'_>) -> bool {
        world.node_in(arguments).and_then(|node| redundant_files(world, node)).is_ok_and(|files| !files.is_empty())
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        let node = world.node_in(arguments)?;
        // The node may have reclaimed some of them meanwhile.
        let removed = redundant_files(world, node)?.iter().filter(|file| fs::remove_file(&file.path).is_ok()).count();
        let description = format!("{} lost {removed} blob files", world.cluster.nodes()[node].name);
        Ok((Effect { damaged: vec![node], ..Effect::new(description) }, ()))
    }
}
