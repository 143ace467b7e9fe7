//! `rewrite`: replaces the active data key, and encrypts the existing files with the new one.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::encryption::change;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;

pub(super) struct Rewrite;

impl FaultKind for Rewrite {
    const NAME: &'static str = "rewrite";
    const EFFECT: &'static str = "a new data key for all files";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::MasterKey];
    const REACH: Reach = Reach::Encryption;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        change(world, &["rotate", "--rewrite"]).await
    }
}
