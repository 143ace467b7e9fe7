//! Replicated settings: those of repositories, and bandwidth limits between regions.
//!
//! `repos`, `bandwidth`: settings in requests and responses. `check`: validates settings of repositories against the
//! cluster. `inheritance`: compares them with those of shorter prefixes.

mod bandwidth;
mod check;
mod inheritance;
mod repos;

use crate::config::LimitSettings;
use crate::error::{PolicyError, RegistryError};
use crate::layers::LowerLayers;
use crate::protections::EndedProtection;
use crate::state::{ChangeFence, FreshView, LongReads, Staleness, StateReader, StateServices, StateWriter, refused};
pub use bandwidth::{BandwidthSetting, BandwidthSettings};
pub use check::can_hold;
use check::{ValidationContext, check};
use portolan_consensus::Consensus;
use portolan_meta::command::Command;
use portolan_meta::level::{CONDITIONAL_POLICIES, GUARDED_PROTECTIONS, GUARDED_RESIDENCY, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::Topology;
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PolicyRow, RepoPrefix};
use portolan_meta::row::{BandwidthRow, NodeRow, NodeState};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{access, query};
use portolan_oci::{Digest, RepoName};
pub use repos::{
    AckSetting, PrefixReport, RepoReport, RepoSettings, ReposReport, SettingsChange, SettingsOrigin, TagReadsSetting,
};
use repos::{own_settings, prefixes, repo_report};
use std::sync::Arc;

/// A report, and whether it may be stale.
#[derive(Clone, Debug)]
pub struct ReposAnswer {
    pub report: ReposReport,
    /// Set if no leader confirmed the report.
    pub stale: Option<Staleness>,
}

/// Reads and changes the replicated settings.
pub struct ReplicatedSettings {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    writer: StateWriter,
    fence: ChangeFence,
    page_entries: usize,
}

impl ReplicatedSettings {
    pub fn new(layers: &LowerLayers, state: &StateServices, limits: &LimitSettings) -> Self {
        let StateServices { reader, long_reads, writer, fence, .. } = state;
        Self {
            consensus: Arc::clone(&layers.consensus),
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            writer: writer.clone(),
            fence: fence.clone(),
            page_entries: limits.page_entries,
        }
    }

    /// All prefixes with settings, and repositories after `last`: at most `n`, and at most `limits.page_entries`, which
    /// is the default. Omits everything that does not concern the `readable` prefixes.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn repos(
        &self,
        n: Option<usize>,
        last: Option<&RepoName>,
        readable: Vec<RepoPrefix>,
    ) -> Result<ReposAnswer, RegistryError> {
        let FreshView { view, stale, .. } = self.reader.confirmed(None).await?;
        let max = self.page_entries.max(1);
        let limit = n.map_or(max, |n| n.min(max));
        let last = last.cloned();
        let read = move || {
            let read = |view: &dyn View| {
                Ok((Policies::read(view)?, access::catalog(view, &readable, last.as_ref(), limit + 1)?))
            };
            let (policies, mut names) = view.read(read)?;
            let more = limit > 0 && names.len() > limit;
            names.truncate(limit);
            let next = names.last().filter(|_| more).map(RepoName::to_string);
            let repositories = names.into_iter().map(|name| repo_report(&policies, name, true)).collect();
            let applies = |prefix: &RepoPrefix| readable.iter().any(|own| own.contains(prefix) || prefix.contains(own));
            Ok::<_, ViewError>(ReposReport { prefixes: prefixes(&policies, applies), repositories, next })
        };
        Ok(ReposAnswer { report: self.long_reads.run(read).await??, stale })
    }

    /// The effective settings of a repository, which need not exist yet, and the prefixes that cover it.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn repo_settings(&self, name: &RepoName) -> Result<ReposAnswer, RegistryError> {
        let FreshView { view, stale, .. } = self.reader.confirmed(None).await?;
        let name = name.clone();
        let read = move || {
            let read = |view: &dyn View| Ok((Policies::read(view)?, query::repo(view, &name)?));
            let (policies, row) = view.read(read)?;
            let covering = prefixes(&policies, |prefix| prefix.covers(&name));
            let repositories = vec![repo_report(&policies, name, row.is_some_and(|row| row.ever_held))];
            Ok::<_, ViewError>(ReposReport { prefixes: covering, repositories, next: None })
        };
        Ok(ReposAnswer { report: self.long_reads.run(read).await??, stale })
    }

    /// The settings of one prefix: one entry, or none. The leader always confirms them, because a client changes some
    /// settings by replacing all.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn prefix_settings(&self, prefix: &RepoPrefix) -> Result<ReposAnswer, RegistryError> {
        let view = self.reader.linearizable().await?;
        let policies = self.long_reads.run(move || view.read(|view| Policies::read(view))).await??;
        let prefixes = prefixes(&policies, |found| found == prefix);
        let report = ReposReport { prefixes, repositories: Vec::new(), next: None };
        Ok(ReposAnswer { report, stale: None })
    }

    /// Replaces the settings of a prefix. Empty settings remove the prefix. Each node decides by its own state how
    /// fresh a read must be, so this waits until the other nodes have applied the change. The warnings name the nodes
    /// that have not confirmed it. With `only_if`, the current settings must have one of these digests.
    ///
    /// # Errors
    /// `Policy`, `SettingsChanged`, `NotConfirmed`, `NoQuorum`.
    pub async fn set_repos(
        &self,
        prefix: &RepoPrefix,
        settings: RepoSettings,
        only_if: Option<&[Digest]>,
        is_dry_run: bool,
    ) -> Result<SettingsChange, RegistryError> {
        let row = PolicyRow::from(settings.clone());
        let view = self.reader.at_level(row.level(), "local tag reads and regional blob checks").await?;
        let status = self.consensus.status();
        let (policies, mut warnings) = view.read(|view| {
            let topology = Topology::read(view)?;
            let voters: Vec<NodeRow> =
                query::nodes(view)?.into_iter().filter(|node| status.voters.contains(&node.id)).collect();
            let policies = topology.policies().around(prefix);
            check_condition(&policies, prefix, only_if)?;
            let context = ValidationContext { topology: &topology, policies: &policies, voters: &voters };
            let warnings = check(&context, prefix, &row)?;
            Ok::<_, RegistryError>((policies, warnings))
        })?;
        warnings.extend(inheritance::weakened(&policies, prefix, &row));

        let before = own_settings(&policies, prefix).unwrap_or_default();
        let command = if only_if.is_some() && view.read(level)? >= CONDITIONAL_POLICIES {
            Command::ReplacePolicy { prefix: prefix.clone(), policy: row, expected: Box::new(before.clone().into()) }
        } else {
            Command::SetPolicy { prefix: prefix.clone(), policy: row }
        };
        match self.writer.propose_or_rehearse(command, is_dry_run).await? {
            Outcome::Done => {
                if !is_dry_run {
                    tracing::info!(%prefix, ?settings, "repository settings changed");
                    warnings.extend(self.unconfirmed_warning().await?);
                }
                let ended_protections = inheritance::ended(&policies, prefix, &settings);
                let inherited = inheritance::inherited(&policies, prefix);
                Ok(SettingsChange { prefix: prefix.clone(), before, settings, inherited, ended_protections, warnings })
            }
            Outcome::Refused(Refusal::Policy(reason)) => Err(PolicyError::Refused(reason).into()),
            Outcome::Refused(Refusal::TooMany { limit, .. }) => Err(PolicyError::Prefixes { limit }.into()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("SetPolicy")),
        }
    }

    /// The inherited protections that these settings would end. The change needs a role on the prefix of each.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn guarded_protections(
        &self,
        prefix: &RepoPrefix,
        settings: &RepoSettings,
    ) -> Result<Vec<EndedProtection>, RegistryError> {
        let state = self.reader.linearizable().await?;
        let committed = state.read(level)?;

        let mut ended = inheritance::ended(&state.read(Policies::read)?, prefix, settings);
        ended.retain(|one| {
            committed >= if one.setting == EndedProtection::RESIDENCY { GUARDED_RESIDENCY } else { GUARDED_PROTECTIONS }
        });
        Ok(ended)
    }

    /// A warning with the nodes that may still use older settings: those that did not confirm the change in time, and
    /// those that are down. The change does not wait for the latter, but they may still serve clients.
    async fn unconfirmed_warning(&self) -> Result<Option<String>, RegistryError> {
        let down = self.reader.local().read(query::nodes)?.into_iter();
        let down = down.filter(|node| matches!(node.state, NodeState::Down | NodeState::Out)).map(|node| node.name);
        let mut names: Vec<String> = down.chain(self.fence.wait().await?).collect();
        names.sort();
        names.dedup();
        Ok((!names.is_empty()).then(|| {
            let names = names.join(", ");
            format!("{names} did not confirm the change; until it arrives there, the previous settings apply")
        }))
    }

    /// Removes the settings of a prefix, so that it inherits all of them.
    ///
    /// # Errors
    /// `PolicyUnknown`, and as [`Self::set_repos`]: longer prefixes may depend on the settings.
    pub async fn clear_repos(
        &self,
        prefix: &RepoPrefix,
        only_if: Option<&[Digest]>,
        is_dry_run: bool,
    ) -> Result<SettingsChange, RegistryError> {
        let policies = self.reader.linearizable().await?.read(|view| Policies::read(view))?;
        check_condition(&policies, prefix, only_if)?;
        if own_settings(&policies, prefix).is_none() {
            return Err(RegistryError::PolicyUnknown(prefix.clone()));
        }
        self.set_repos(prefix, RepoSettings::default(), only_if, is_dry_run).await
    }

    /// The bandwidth limits. The leader always confirms them, whatever the policy says about reads: a client changes
    /// one limit by replacing all, and would remove those that a stale response lacks.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn bandwidth(&self) -> Result<BandwidthSettings, RegistryError> {
        Ok(self.reader.linearizable().await?.read(query::bandwidth)?.into())
    }

    /// Replaces all bandwidth limits. With `only_if`, the current limits must have one of these digests.
    ///
    /// # Errors
    /// `Policy`, `SettingsChanged`, `NotConfirmed`, `NoQuorum`.
    pub async fn set_bandwidth(
        &self,
        bandwidth: BandwidthSettings,
        only_if: Option<Vec<portolan_oci::Digest>>,
    ) -> Result<BandwidthSettings, RegistryError> {
        let view = self.reader.linearizable().await?;
        view.read(|view| Ok::<_, RegistryError>(bandwidth.validate(&Topology::read(view)?)?))?;

        let old = view.read(query::bandwidth)?;
        let new = BandwidthRow::from(bandwidth.clone());
        let command = match only_if {
            Some(digests) if !digests.contains(&BandwidthSettings::from(old.clone()).digest()) => {
                return Err(RegistryError::SettingsChanged);
            }
            Some(_) if view.read(level)? >= portolan_meta::level::EXCLUSIVE_CHANGES => {
                Command::ReplaceBandwidth { old, new }
            }
            _ => Command::SetBandwidth(new),
        };

        match self.writer.propose(command).await? {
            Outcome::Done => {
                tracing::info!(?bandwidth, "bandwidth limits changed");
                Ok(bandwidth)
            }
            Outcome::Refused(Refusal::Policy(reason)) => Err(PolicyError::Refused(reason).into()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("SetBandwidth")),
        }
    }
}

/// Refuses a change whose client has read other settings than the prefix has now.
fn check_condition(policies: &Policies, prefix: &RepoPrefix, only_if: Option<&[Digest]>) -> Result<(), RegistryError> {
    let current = own_settings(policies, prefix).unwrap_or_default().digest();
    if only_if.is_none_or(|digests| digests.contains(&current)) { Ok(()) } else { Err(RegistryError::SettingsChanged) }
}
