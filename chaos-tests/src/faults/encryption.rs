//! Changes the encryption of the cluster.

use super::effect::Effect;
use super::world::World;
use portolan_test_kit::{Result, wait};
use std::time::Duration;

/// Time limit for a change. It may be refused until a node that has just returned reports its master key.
const WITHIN: Duration = Duration::from_secs(120);

/// Runs `portolan cluster encryption WORDS`. Does not wait for the conversion, so that the next faults interrupt it.
pub(super) async fn change(world: &World<'_>, words: &[&str]) -> Result<(Effect, ())> {
    let at = (0..world.places().len()).find(|node| world.is_intact(*node)).ok_or("no node is intact")?;
    let words = [&["cluster", "encryption"], words].concat();
    let run = async || world.cluster.command(at, &words).await.map_err(|error| error.to_string());
    wait::until(&words.join(" "), WITHIN, run).await?;
    Ok((Effect::new(format!("{} accepted the change", world.places()[at].name)), ()))
}
