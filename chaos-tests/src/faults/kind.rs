//! The interface of a fault, and its entry in the registry.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::processes::restart_stopped;
use super::world::World;
use crate::Result;
use futures::future::LocalBoxFuture;
use std::fmt;

/// A kind of fault. Each has its own file with the same name.
pub(super) trait FaultKind: 'static {
    /// The first word of the text form.
    const NAME: &'static str;
    /// The effect in one line, as in the documentation.
    const EFFECT: &'static str;
    /// The other words of the text form.
    const PARAMETERS: &'static [Parameter];
    /// What the environment of the nodes must provide.
    const NEEDS: &'static [Need] = &[];
    /// The affected nodes and links.
    const REACH: Reach;
    /// The data to end the fault.
    type Undo: 'static;

    /// Whether the fault can be injected now. Its node runs.
    fn is_possible(_arguments: &Arguments, _world: &World<'_>) -> bool {
        true
    }

    /// Injects the fault. After an error, it may be half done.
    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, Self::Undo)>;

    /// Ends the fault, and waits until its nodes are ready. By default, this restarts the stopped ones. The changes of
    /// links end automatically.
    async fn heal(_undo: Self::Undo, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        restart_stopped(world.cluster, &effect.nodes).await
    }
}

/// What the environment of the nodes must provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// An emulated WAN between the regions.
    Wan,
    /// A disk that loses unsynced data, and that can be slow or fail.
    ForgettingDisk,
    /// A small disk for each node.
    SmallDisk,
    /// Nodes with the library that stalls their syncs and marks their connections.
    Sickness,
    /// Clocks that libfaketime can set.
    Clock,
    /// Root, to create a cgroup.
    Root,
    /// Nodes that join with tokens.
    JoinTokens,
    /// Nodes that enforce access control.
    AccessControl,
    /// A region with a bucket.
    Bucket,
    /// Nodes with a master key.
    MasterKey,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wan => "emulated WAN",
            Self::ForgettingDisk => "disk that loses unsynced data",
            Self::SmallDisk => "small disk",
            Self::Sickness => "library for sick nodes",
            Self::Clock => "libfaketime",
            Self::Root => "root",
            Self::JoinTokens => "nodes that join with tokens",
            Self::AccessControl => "access control",
            Self::Bucket => "bucket",
            Self::MasterKey => "master key",
        })
    }
}

/// The nodes and links that a fault affects. The schedule avoids faults that would end, hide or worsen each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The node in the arguments, which stops or may stop.
    StopsNode,
    /// The node in the arguments, which continues to run.
    Node,
    /// The blob files of the node in the arguments. Damage on two nodes at the same time may affect all copies of a
    /// blob.
    BlobFiles,
    /// All nodes of the region in the arguments, which are lost permanently.
    LosesRegion,
    /// All nodes, which stop.
    StopsAll,
    /// The leader, which stops. Any node may be the leader.
    StopsLeader,
    /// The choice of the leader.
    Leadership,
    /// The rights of robots that no other client uses.
    Rights,
    /// The bucket, which has one fault at a time.
    Bucket,
    /// The keys and the form of the files, which clients must not notice.
    Encryption,
    /// A property of the link between the two regions in the arguments, or of all links of one region.
    Links(LinkProperty),
    /// The links of the leader's region, which are cut. Any region may be it.
    CutsLeader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkProperty {
    Cut,
    Delay,
    Loss,
    Order,
    Rate,
}

/// An entry of the registry: a [`FaultKind`] as a value.
pub struct Kind {
    pub name: &'static str,
    pub effect: &'static str,
    pub parameters: &'static [Parameter],
    pub needs: &'static [Need],
    pub reach: Reach,
    pub(crate) is_possible: fn(&Arguments, &World<'_>) -> bool,
    pub(crate) inject: Inject,
}

/// Injects a fault and returns the handle that ends it.
type Inject = for<'a, 'w> fn(&'a Arguments, &'a mut World<'w>) -> LocalBoxFuture<'a, Result<(Effect, Box<dyn Heal>)>>;

/// Ends a fault.
pub(crate) trait Heal {
    fn heal<'a>(self: Box<Self>, world: &'a mut World<'_>, effect: &'a mut Effect) -> LocalBoxFuture<'a, Result<()>>;
}

/// The data to end a fault of this kind.
struct Undo<F: FaultKind>(F::Undo);

impl<F: FaultKind> Heal for Undo<F> {
    fn heal<'a>(self: Box<Self>, world: &'a mut World<'_>, effect: &'a mut Effect) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(F::heal(self.0, world, effect))
    }
}

fn inject<'a, F: FaultKind>(
    arguments: &'a Arguments,
    world: &'a mut World<'_>,
) -> LocalBoxFuture<'a, Result<(Effect, Box<dyn Heal>)>> {
    Box::pin(async move {
        let (effect, undo) = F::inject(arguments, world).await?;
        Ok((effect, Box::new(Undo::<F>(undo)) as Box<dyn Heal>))
    })
}

impl Kind {
    pub(super) const fn of<F: FaultKind>() -> Self {
        Self {
            name: F::NAME,
            effect: F::EFFECT,
            parameters: F::PARAMETERS,
            needs: F::NEEDS,
            reach: F::REACH,
            is_possible: F::is_possible,
            inject: inject::<F>,
        }
    }

    /// The text form, such as `slow REGION REGION TIME`.
    #[must_use]
    pub fn usage(&self) -> String {
        self.parameters.iter().fold(self.name.to_owned(), |text, parameter| format!("{text} {parameter}"))
    }
}
