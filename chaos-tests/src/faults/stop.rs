//! `stop NODE`: SIGTERM, as from a service manager. The node starts again at the end.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Reach};
use super::world::World;
use crate::Result;

/// See the module.
pub(super) struct Stop;

impl FaultKind for Stop {
    const NAME: &'static str = "stop";
    const EFFECT: &'static str = "SIGTERM of a node";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const REACH: Reach = Reach::StopsNode;
    type Undo = ();

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        let node = world.node_in(arguments)?;
        world.cluster.take_out_of_service(node).await?;
        Ok((Effect::stops(format!("{} has stopped", world.cluster.nodes()[node].name), vec![node]), ()))
    }
}
