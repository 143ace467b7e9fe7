//! `stalled-fsync NODE`: no sync returns until the end, as on a frozen volume.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::processes::restart_stopped;
use super::world::World;
use crate::Result;
use portolan_test_kit::sickness::{self, StalledSyncs};

/// See the module.
pub(super) struct StalledFsync;

impl FaultKind for StalledFsync {
    const NAME: &'static str = "stalled-fsync";
    const EFFECT: &'static str = "fsync that does not return";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::Sickness];
    /// The node acknowledges no entry, so it does not count for a majority.
    const REACH: Reach = Reach::StopsNode;
    type Undo = StalledSyncs;

    fn is_possible(_arguments: &Arguments, world: &World<'_>) -> bool {
        sickness::is_prepared(world.cluster)
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, StalledSyncs)> {
        let node = world.node_in(arguments)?;
        let stalled = StalledSyncs::begin(world.cluster, node)?;
        let description = format!("no sync of {} returns", world.cluster.nodes()[node].name);
        Ok((Effect::stops(description, vec![node]), stalled))
    }

    async fn heal(stalled: StalledSyncs, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        stalled.end()?;
        restart_stopped(world.cluster, &effect.nodes).await
    }
}
