//! The members of the cluster and its voters: reports, drains, removals, promotions and demotions.
//!
//! An operator changes one row, and the leader and the nodes follow it. So a change is checked before it is written,
//! and never has to be completed by its client.
//!
//! - `report`: requests and responses.
//! - `facts`: what this node knows about the members, and the reports that follow from it.
//! - `copies`: reads the copies in a store. `losses`: blobs that only one node has. `placement`: whether the other
//!   nodes can take the copies.
//! - `preview`: checks a change. `departures`: the progress of members that drain or leave.
//! - `votes`: who votes and why.

mod copies;
mod departures;
mod facts;
mod losses;
mod placement;
mod preview;
mod report;
mod votes;

use crate::trust::{TheftEffect, TrustAdmin};
pub(crate) use departures::Departure;
pub use departures::DepartureTracker;
use facts::MemberFacts;
pub(crate) use facts::member_name;
pub(crate) use losses::LastCopies;
pub(crate) use placement::TopologyChange;
use portolan_consensus::{Consensus, ConsensusStatus, NodeProgress};
use portolan_meta::command::{Command, MembershipCommand};
use portolan_meta::id::NodeId;
use portolan_meta::limits::POLICY_REGIONS;
use portolan_meta::outcome::{MembershipRefusal, Outcome, Refusal};
use portolan_meta::row::VoterSettingsRow;
use portolan_oci::Digest;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::{MemberChangeError, RegistryError};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{LongReads, StateReader, StateServices, StateWriter, refused};
use portolan_store::Blobs;
pub use preview::MemberAction;
use preview::{ChangePreview, MemberCheck};
use report::MAX_VOTERS;
pub use report::{MemberChange, MemberReport, MembersReport, VoterMode, VoterSettings, VotersReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
pub(crate) use votes::MemberOverview;

/// Reports and changes of the members, through any node.
pub struct Members {
    consensus: Arc<Consensus>,
    blobs: Arc<Blobs>,
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    writer: StateWriter,
    departures: Arc<DepartureTracker>,
    trust: Arc<TrustAdmin>,
    credentials: Arc<CredentialStore>,
}

/// How to change a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeOptions {
    /// Only check the change.
    pub dry_run: bool,
    /// Names of members that the client changes in the same way next, such as the other nodes of a region. The check
    /// relies on none of them.
    pub together_with: Vec<String>,
    /// The machine of a removed node is not trusted any more. If it may have the key of the cluster's CA, the cluster
    /// gets a new CA as soon as the node has left.
    pub compromised: bool,
}

impl Members {
    pub fn new(
        layers: &LowerLayers,
        state: &StateServices,
        departures: &Arc<DepartureTracker>,
        trust: &Arc<TrustAdmin>,
        credentials: &Arc<CredentialStore>,
    ) -> Self {
        let StateServices { reader, long_reads, writer, .. } = state;
        Self {
            consensus: Arc::clone(&layers.consensus),
            blobs: Arc::clone(&layers.blobs),
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            writer: writer.clone(),
            departures: Arc::clone(departures),
            trust: Arc::clone(trust),
            credentials: Arc::clone(credentials),
        }
    }

    /// All members and the voters, as this node knows them.
    ///
    /// # Errors
    /// `View`.
    pub fn list(&self) -> Result<MembersReport, RegistryError> {
        let status = self.consensus.status();
        let state = self.reader.local();
        let facts = state.read(|view| MemberFacts::read(view, &status))?;
        let departures = state.read(|view| self.departures.current(view))?;
        let copies_left = |id| departures.iter().find(|departure| departure.node == id)?.copies_left;
        let nodes = facts.members.iter().map(|(id, row)| facts.report(*id, row, copies_left(*id))).collect();
        Ok(MembersReport { nodes, voters: facts.voters(self.consensus.voter_plan()) })
    }

    /// One member, by its name.
    ///
    /// # Errors
    /// `Members` if there is no such member, or none any more; `View`.
    pub fn show(&self, node: &str) -> Result<MemberReport, RegistryError> {
        let status = self.consensus.status();
        self.reader.local().read(|view| {
            let facts = MemberFacts::read(view, &status)?;
            let (id, row) = facts.find(view, node)?;
            let departures = self.departures.current(view)?;
            let departure = departures.iter().find(|departure| departure.node == id);
            Ok(facts.report(id, row, departure.and_then(|departure| departure.copies_left)))
        })
    }

    /// The voters, as this node knows them.
    ///
    /// # Errors
    /// `View`.
    pub fn voters(&self) -> Result<VotersReport, RegistryError> {
        let status = self.consensus.status();
        let facts = self.reader.local().read(|view| MemberFacts::read(view, &status))?;
        Ok(facts.voters(self.consensus.voter_plan()))
    }

    /// Changes what an operator has requested for a member, for the identity `by`. Returns once the change is
    /// committed; the cluster then follows it.
    ///
    /// # Errors
    /// `Members` with all reasons against the change, `NotConfirmed`, `NoQuorum`.
    pub async fn change(
        &self,
        node: &str,
        action: MemberAction,
        by: &str,
        options: ChangeOptions,
    ) -> Result<MemberChange, RegistryError> {
        let ChangeOptions { dry_run, together_with, compromised } = options;
        let state = self.reader.linearizable().await?;
        let status = self.consensus.status();
        let free_bytes = free_bytes(&self.blobs, &status);
        let check =
            MemberCheck { node: node.to_owned(), together_with, action, by: by.to_owned(), state, status, free_bytes };
        let ChangePreview { command, mut change } = self.long_reads.run(move || check.preview()).await??;
        if compromised {
            let node = NodeId(change.node.id);
            let effect = self.trust.effect_of_theft(node)?;
            change.warnings.push(effect.describe(&change.node.name));
            if effect == TheftEffect::Rotation {
                change.warnings.extend(self.trust.warnings_after_theft()?);
            }
            let known = self.credentials.rotate_after_removal(node, dry_run).await?.join(", ");
            if !known.is_empty() {
                change.warnings.push(format!("after the removal, change these credentials at their issuers: {known}"));
            }
            // First, so that a failure between the two commands does not leave a removal without a new CA.
            if effect == TheftEffect::Rotation && !dry_run {
                self.trust.rotate_without(node, by).await?;
            }
        }
        let Some(command) = command.filter(|_| !dry_run) else { return Ok(MemberChange { dry_run, ..change }) };
        let name = change.node.name.as_str();
        match self.writer.propose(Command::Membership(command)).await? {
            Outcome::Done => {
                tracing::info!(peer = name, action = action.verb(), by, "an operator has changed a member");
                // A lost member without copies may be gone already.
                let changed = self.show(name).unwrap_or_else(|_| change.node.clone());
                let node = MemberReport { copies_left: change.node.copies_left, ..changed };
                Ok(MemberChange { dry_run, node, ..change })
            }
            Outcome::Refused(Refusal::Membership(reason)) => {
                Err(MemberChangeError::Outdated { action: action.verb(), node: name.to_owned(), reason }.into())
            }
            // The member was removed after the check.
            Outcome::Refused(refusal @ Refusal::UnknownNode) => Err(self.show(name).err().unwrap_or(refused(refusal))),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("Membership")),
        }
    }

    /// Replaces the settings for the selection of the voters. The report has the next voters. With `only_if`, the
    /// current settings must have one of these digests ([`VotersReport::settings_digest`]). A dry run only checks the
    /// change.
    ///
    /// # Errors
    /// `Members`, `NotConfirmed`, `NoQuorum`.
    pub async fn set_voters(
        &self,
        wanted: &VoterSettings,
        only_if: Option<&[Digest]>,
        by: &str,
        dry_run: bool,
    ) -> Result<VotersReport, RegistryError> {
        let state = self.reader.linearizable().await?;
        let status = self.consensus.status();
        let mut facts = state.read(|view| MemberFacts::read(view, &status))?;
        if !facts.is_upgraded {
            return Err(MemberChangeError::UpgradeFirst.into());
        }
        check_settings(&facts, wanted)?;
        if only_if.is_some_and(|digests| !digests.contains(&facts.voters(None).settings_digest())) {
            return Err(MemberChangeError::SettingsChanged.into());
        }
        let settings = VoterSettingsRow {
            is_manual: wanted.mode == VoterMode::Manual,
            count: wanted.count,
            preferred_regions: wanted.preferred_regions.clone(),
        };
        if !dry_run {
            // Another client may change the settings before the commit.
            let expected = only_if.map(|_| facts.settings.clone());
            let command = MembershipCommand::SetVoterSettings { settings: settings.clone(), expected };
            match self.writer.propose(Command::Membership(command)).await? {
                Outcome::Done => tracing::info!(settings = ?wanted, by, "the settings of the voters changed"),
                Outcome::Refused(Refusal::Membership(MembershipRefusal::SettingsChanged)) => {
                    return Err(MemberChangeError::SettingsChanged.into());
                }
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Err(RegistryError::Outcome("Membership")),
            }
        }
        facts.settings = settings;
        Ok(facts.voters(None))
    }
}

/// The space for blobs on each node that reports it.
pub fn free_bytes(blobs: &Blobs, status: &ConsensusStatus) -> BTreeMap<NodeId, u64> {
    let free = |(id, progress): (&NodeId, &NodeProgress)| {
        let free = if *id == status.node {
            blobs.free_bytes().ok()
        } else {
            progress.load.as_ref().and_then(|load| load.disk_free_bytes)
        };
        let reserve = progress.condition.as_ref().and_then(|condition| condition.disk_reserve_bytes);
        Some((*id, free?.saturating_sub(reserve.unwrap_or_default())))
    };
    status.nodes.iter().filter_map(free).collect()
}

fn check_settings(facts: &MemberFacts<'_>, wanted: &VoterSettings) -> Result<(), MemberChangeError> {
    if let Some(count) = wanted.count.filter(|count| count.is_multiple_of(2) || *count > MAX_VOTERS) {
        return Err(MemberChangeError::VoterCount { count, max: MAX_VOTERS });
    }
    let count = wanted.preferred_regions.len();
    if count > POLICY_REGIONS {
        return Err(MemberChangeError::RegionCount { count, max: POLICY_REGIONS });
    }
    let known: BTreeSet<&String> = facts.members.iter().map(|(_, row)| &row.region).collect();
    // The last member of a region may have left since the region was preferred.
    let is_valid = |region: &String| known.contains(region) || facts.settings.preferred_regions.contains(region);
    match wanted.preferred_regions.iter().find(|region| !is_valid(region)) {
        Some(region) => {
            let known = known.into_iter().cloned().collect();
            Err(MemberChangeError::UnknownRegion { region: region.clone(), known })
        }
        None => Ok(()),
    }
}
