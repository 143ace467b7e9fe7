//! `empty-cache NODE`: kills a node of the bucket region, and removes its cached files.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use portolan_test_kit::data_folder::blob_files;

pub(super) struct EmptyCache;

impl FaultKind for EmptyCache {
    const NAME: &'static str = "empty-cache";
    const EFFECT: &'static str = "SIGKILL of a node and the loss of its cache";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::Bucket];
    const REACH: Reach = Reach::StopsNode;
    type Undo = ();

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        let node = world.node_in(arguments)?;
        world.cluster.kill(node).await?;
        let (bucket, nodes) = (world.bucket()?, world.cluster.nodes());
        let objects = bucket.digests().await?;
        // Names do not show which files are cached, and an object may be an orphan. So a file stays unless another
        // region has its blob too.
        let mut elsewhere = Vec::new();
        for other in nodes.iter().filter(|other| other.region != bucket.region) {
            elsewhere.extend(blob_files(&other.data)?.into_iter().map(|file| file.digest));
        }
        let mut files = blob_files(&nodes[node].data)?;
        files.retain(|file| objects.contains(&file.digest) && elsewhere.contains(&file.digest));
        files.iter().try_for_each(|file| std::fs::remove_file(&file.path))?;
        let description = format!("{} was killed and lost {} cached files", nodes[node].name, files.len());
        Ok((Effect { damaged: vec![node], ..Effect::stops(description, vec![node]) }, ()))
    }
}
