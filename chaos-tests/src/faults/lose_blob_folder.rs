//! `lose-blob-folder NODE`: a running node loses its whole blob folder. An operator restarts it at the end.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Reach};
use super::processes::restart_stopped;
use super::world::World;
use crate::Result;
use portolan_test_kit::cluster::Node;
use portolan_test_kit::data_folder::remove_blob_folder;

/// See the module.
pub(super) struct LoseBlobFolder;

impl FaultKind for LoseBlobFolder {
    const NAME: &'static str = "lose-blob-folder";
    const EFFECT: &'static str = "the removal of a running node's blob folder, and a restart at the end";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const REACH: Reach = Reach::StopsNode;
    /// The node.
    type Undo = usize;

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, usize)> {
        let node = world.node_in(arguments)?;
        let Node { data, name, .. } = &world.cluster.nodes()[node];
        remove_blob_folder(data)?;
        let effect = Effect::stops(format!("{name} lost its blob folder"), vec![node]);
        Ok((Effect { wiped: vec![node], ..effect }, node))
    }

    async fn heal(node: usize, world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        world.cluster.take_out_of_service(node).await?;
        restart_stopped(world.cluster, &[node]).await
    }
}
