//! `late-deletes`: the bucket confirms deletes, but executes them at the end, when their blobs may exist again.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use portolan_test_kit::bucket::BucketFault;

pub(super) struct LateDeletes;

impl FaultKind for LateDeletes {
    const NAME: &'static str = "late-deletes";
    const EFFECT: &'static str = "a bucket that executes deletes late";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::Bucket];
    const REACH: Reach = Reach::Bucket;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        world.bucket()?.server.proxy.set_fault(BucketFault::HoldDeletes);
        Ok((Effect::new("the bucket delays deletes".to_owned()), ()))
    }

    async fn heal((): (), world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        let proxy = &world.bucket()?.server.proxy;
        proxy.set_fault(BucketFault::None);
        proxy.deliver_held().await?;
        Ok(())
    }
}
