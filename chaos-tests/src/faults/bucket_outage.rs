//! `bucket-outage`: no node can use the bucket. Successive outages of a run are of different kinds.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Need, Reach};
use super::world::World;
use crate::Result;
use portolan_test_kit::bucket::BucketFault;

pub(super) struct BucketOutage;

impl FaultKind for BucketOutage {
    const NAME: &'static str = "bucket-outage";
    const EFFECT: &'static str = "a bucket that refuses, hangs or loses responses";
    const PARAMETERS: &'static [Parameter] = &[];
    const NEEDS: &'static [Need] = &[Need::Bucket];
    const REACH: Reach = Reach::Bucket;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        Ok((Effect::new(format!("the bucket {}", world.bucket()?.begin_outage())), ()))
    }

    async fn heal((): (), world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        world.bucket()?.server.proxy.set_fault(BucketFault::None);
        Ok(())
    }
}
