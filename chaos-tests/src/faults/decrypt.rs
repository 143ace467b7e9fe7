//! `decrypt`: switches encryption at rest off, until an `encrypt`. All nodes have to run.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::encryption::change;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;

pub(super) struct Decrypt;

impl FaultKind for Decrypt {
    const NAME: &'static str = "decrypt";
    const EFFECT: &'static str = "the conversion of all files to plain ones";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::MasterKey];
    const REACH: Reach = Reach::Encryption;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        change(world, &["set", "none", "--yes"]).await
    }
}
