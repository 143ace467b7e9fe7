//! `block-port NODE`: no other node can connect to a node, as behind a wrong firewall rule for incoming connections.
//! Its own connections work, and clients still reach it.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use portolan_test_kit::sickness::{self, BlockedPort};

/// See the module.
pub(super) struct BlockPort;

impl FaultKind for BlockPort {
    const NAME: &'static str = "block-port";
    const EFFECT: &'static str = "a node that calls the others, but that they cannot call";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const NEEDS: &'static [Need] = &[Need::Sickness];
    /// It gets no log entries, and no other node can read its copies.
    const REACH: Reach = Reach::StopsNode;
    type Undo = BlockedPort;

    /// On the emulated WAN, the nodes of different regions have the same ports.
    fn is_possible(_arguments: &Arguments, world: &World<'_>) -> bool {
        world.wan.is_none() && sickness::is_prepared(world.cluster)
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, BlockedPort)> {
        let node = world.node_in(arguments)?;
        let port = BlockedPort::begin(world.cluster, node)?;
        let description = format!("no other node can connect to {}", world.cluster.nodes()[node].name);
        Ok((Effect { isolated: vec![node], ..Effect::new(description) }, port))
    }

    async fn heal(port: BlockedPort, _world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        port.end()
    }
}
