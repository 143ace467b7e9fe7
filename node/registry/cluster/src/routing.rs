//! Takes a region out of the routing, so that DNS and load balancers lead its clients to other regions.

use portolan_meta::command::Command;
use portolan_meta::level::ROUTING;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::routing::unrouted_regions;
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{PolicyError, RegistryError};
use portolan_registry_base::state::{ChangeFence, StateReader, StateServices, StateWriter, refused};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether DNS and load balancers should lead clients to a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "region": "eu-west", "on": true }))]
pub struct RoutingRequest {
    /// Name of the region.
    pub region: String,
    /// `false`: the nodes of the region fail `/readyz/fresh`. They still serve, store and vote.
    pub on: bool,
}

/// The routing of all regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Routing")]
pub struct RoutingReport {
    /// All regions, in lexical order.
    pub regions: Vec<RegionRouting>,
}

/// The routing of one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionRouting {
    /// Name of the region.
    pub region: String,
    /// Whether the region is in the routing.
    pub on: bool,
}

/// A change of the routing of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoutingChange {
    /// Name of the region.
    pub region: String,
    /// Whether the region was in the routing before.
    pub before: bool,
    /// Whether it is in the routing now.
    pub on: bool,
    /// Nodes of the region that have not confirmed the change. They apply it when they reach the leader again.
    pub unconfirmed: Vec<String>,
}

/// Reads and changes the routing, through any node.
pub struct RoutingAdmin {
    reader: Arc<StateReader>,
    writer: StateWriter,
    fence: ChangeFence,
}

impl RoutingAdmin {
    #[must_use]
    pub fn new(state: &StateServices) -> Self {
        Self { reader: Arc::clone(&state.reader), writer: state.writer.clone(), fence: state.fence.clone() }
    }

    /// The routing as this node knows it. It needs no leader, because operators ask for it during an outage.
    ///
    /// # Errors
    /// `View`.
    pub fn report(&self) -> Result<RoutingReport, RegistryError> {
        Ok(RoutingReport { regions: self.reader.local().read(all_regions)? })
    }

    /// Changes the routing of a region, and waits until the nodes have applied the change.
    ///
    /// # Errors
    /// `Policy` for an unknown region, and for the last one that takes clients; `LevelTooLow`, `NotConfirmed`, `NoQuorum`.
    pub async fn set(&self, wanted: RoutingRequest) -> Result<RoutingChange, RegistryError> {
        let RoutingRequest { region, on } = wanted;
        let state = self.reader.at_level(ROUTING, "changes of the routing").await?;
        let regions = state.read(all_regions)?;
        let Some(before) = regions.iter().find(|known| known.region == region).map(|known| known.on) else {
            let known = regions.into_iter().map(|known| known.region).collect();
            return Err(PolicyError::UnknownRegion { setting: "region", region, known }.into());
        };

        match self.writer.propose(Command::SetRouting { region: region.clone(), is_on: on }).await? {
            Outcome::Done if before == on => {}
            Outcome::Done => tracing::info!(region, on, "the routing of a region changed"),
            Outcome::Refused(Refusal::Policy(reason)) => return Err(PolicyError::Refused(reason).into()),
            Outcome::Refused(refusal) => return Err(refused(refusal)),
            _ => return Err(RegistryError::Outcome("SetRouting")),
        }

        let nodes = state.read(query::nodes)?;
        let mut unconfirmed = self.fence.wait_for_all().await?;
        unconfirmed.retain(|name| nodes.iter().any(|node| node.name == *name && node.region == region));
        Ok(RoutingChange { region, before, on, unconfirmed })
    }
}

fn all_regions(view: &dyn View) -> Result<Vec<RegionRouting>, ViewError> {
    let unrouted = unrouted_regions(view)?;
    let regions: BTreeSet<String> = query::nodes(view)?.into_iter().map(|node| node.region).collect();
    Ok(regions.into_iter().map(|region| RegionRouting { on: !unrouted.contains(&region), region }).collect())
}
