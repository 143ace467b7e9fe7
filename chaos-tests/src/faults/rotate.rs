//! `rotate`: replaces the active data key. A stopped node has to fetch the new one when it returns.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::encryption::change;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;

pub(super) struct Rotate;

impl FaultKind for Rotate {
    const NAME: &'static str = "rotate";
    const EFFECT: &'static str = "a new data key for new files";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::MasterKey];
    const REACH: Reach = Reach::Encryption;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        change(world, &["rotate"]).await
    }
}
