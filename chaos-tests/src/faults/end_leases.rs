//! `end-leases`: switches `--tag-reads local` off for the leased repositories of the workload, and on again.

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Reach};
use super::world::World;
use crate::Result;
use futures::future::join_all;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;

/// Other faults wait meanwhile. A change that has opened its write intent continues without the client.
const WITHIN: Duration = Duration::from_secs(2);

pub(super) struct EndLeases;

impl FaultKind for EndLeases {
    const NAME: &'static str = "end-leases";
    const EFFECT: &'static str = "leased tags become ordinary ones for a while";
    const PARAMETERS: &'static [Parameter] = &[];
    const REACH: Reach = Reach::Rights;
    type Undo = ();

    async fn inject(_arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, ())> {
        set_tag_reads(world, "linearizable").await;
        Ok((Effect::new("the end of the leases was requested".to_owned()), ()))
    }

    async fn heal((): (), world: &mut World<'_>, _effect: &mut Effect) -> Result<()> {
        set_tag_reads(world, "local").await;
        Ok(())
    }
}

/// Asks all nodes, because some may be cut off. Reads have to be linearizable whether the change succeeds or not.
async fn set_tag_reads(world: &World<'_>, value: &str) {
    let settings = json!({"tag_reads": value});
    let requests = world
        .cluster
        .running()
        .into_iter()
        .map(|node| world.cluster.request(node, Method::PUT, "repos?prefix=leased", Some(&settings)));
    let _ = tokio::time::timeout(WITHIN, join_all(requests)).await;
}
