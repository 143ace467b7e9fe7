//! `isolate-node NODE`: no packets between a node and all others, as behind a wrong firewall rule. Clients still reach
//! it.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use portolan_test_kit::sickness::{self, Firewall};

/// See the module.
pub(super) struct IsolateNode;

impl FaultKind for IsolateNode {
    const NAME: &'static str = "isolate-node";
    const EFFECT: &'static str = "a node that only its clients reach";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::Wan, Need::Sickness];
    /// For the other nodes, it has stopped.
    const REACH: Reach = Reach::StopsNode;
    type Undo = Firewall;

    fn is_possible(_arguments: &Arguments, world: &World<'_>) -> bool {
        world.wan.is_some() && sickness::is_prepared(world.cluster)
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, Firewall)> {
        let node = world.node_in(arguments)?;
        let firewall = Firewall::around(world.cluster, node).await?;
        let description = format!("{} is cut off from all other nodes", world.cluster.nodes()[node].name);
        Ok((Effect { isolated: vec![node], ..Effect::new(description) }, firewall))
    }

    async fn heal(firewall: Firewall, _world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        firewall.remove().await
    }
}
