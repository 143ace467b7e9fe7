//! `revoke`: robots whose roles and secrets are revoked and granted again all the time, each change through another
//! node. Right after each response, they try their rights at every node. The invariants `revoked_is_refused` and
//! `no_denial_by_lag` check the results.

mod trial;

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use crate::invariants::RightHistory;
use rand::RngExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use trial::Trial;

pub use trial::private_blob;

/// See the module.
pub(super) struct Revoke;

/// The running robots. Dropping them stops them.
pub(super) struct RunningTrial {
    stop: watch::Sender<bool>,
    task: JoinSet<Vec<RightHistory>>,
}

impl FaultKind for Revoke {
    const NAME: &'static str = "revoke";
    const EFFECT: &'static str = "roles and secrets of robots that are revoked and granted again";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::AccessControl];
    const REACH: Reach = Reach::Rights;
    type Undo = RunningTrial;

    fn is_possible(_arguments: &Arguments, world: &World<'_>) -> bool {
        world.cluster.admin().is_some()
    }

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, RunningTrial)> {
        let (stop, stopped) = watch::channel(false);
        let trial = Trial::new(world.cluster, world.rng.random(), stopped)?;
        let mut task = JoinSet::new();
        task.spawn(trial.run());
        Ok((Effect::new("the rights of robots change".to_owned()), RunningTrial { stop, task }))
    }

    async fn heal(mut undo: RunningTrial, _world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        undo.stop.send_replace(true);
        effect.rights = undo.task.join_next().await.ok_or("the robots have ended already")??;
        Ok(())
    }
}
