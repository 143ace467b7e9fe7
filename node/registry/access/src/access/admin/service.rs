//! [`AccessAdmin`] with the settings of the whole cluster. The other files of this folder add the rest.

use super::changes::{AccessChanges, ChangeRight};
use super::reports::provider_summary;
use crate::access::control::AccessControl;
use crate::access::people::People;
use crate::access::report::{AccessChanged, AccessReport, AccessSettings};
use portolan_auth::Identity;
use portolan_meta::access;
use portolan_meta::command::AccessChange;
use portolan_meta::level::{EXCLUSIVE_CHANGES, level};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{LongReads, StateReader, StateServices};
use std::sync::Arc;

/// Users, robots, groups, their roles, and identity providers.
pub struct AccessAdmin {
    pub changes: AccessChanges,
    pub(crate) people: Arc<People>,
    pub reader: Arc<StateReader>,
    pub long_reads: Arc<LongReads>,
    pub(super) credentials: Arc<CredentialStore>,
}

impl AccessAdmin {
    pub fn new(
        control: &Arc<AccessControl>,
        people: &Arc<People>,
        credentials: &Arc<CredentialStore>,
        state: &StateServices,
    ) -> Self {
        let StateServices { reader, writer, fence, long_reads, .. } = state;
        Self {
            changes: AccessChanges::new(control, writer, fence),
            people: Arc::clone(people),
            credentials: Arc::clone(credentials),
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
        }
    }

    /// The settings of the cluster, for everybody.
    ///
    /// # Errors
    /// `View`.
    pub fn access(&self) -> Result<AccessReport, RegistryError> {
        let read = |view: &dyn View| Ok::<_, ViewError>((access::settings(view)?, access::providers(view)?));
        let (settings, providers) = self.reader.local().read(read)?;
        let control = &self.changes.control;
        let (node, id) = control.node();
        Ok(AccessReport {
            mode: settings.mode.into(),
            cluster_id: control.cluster_id().to_owned(),
            node: node.to_owned(),
            node_id: id.0,
            cut_off_limit_ms: settings.cut_off_limit_ms,
            providers: providers.iter().filter_map(provider_summary).collect(),
        })
    }

    /// Replaces the settings of the cluster. With `only_if`, the current settings must have one of these digests.
    ///
    /// # Errors
    /// `Denied`; `Access` if nobody could change anything afterwards; `SettingsChanged`, `NoQuorum`, `NotConfirmed`.
    pub async fn set_access(
        &self,
        by: &Identity,
        wanted: &AccessSettings,
        only_if: Option<&[Digest]>,
        is_dry_run: bool,
    ) -> Result<AccessChanged, RegistryError> {
        let AccessSettings { mode, cut_off_limit_ms } = *wanted;
        let unconditional = AccessChange::SetSettings { mode, cut_off_limit_ms };
        let Some(digests) = only_if else { return self.set(by, unconditional, is_dry_run).await };

        let state = self.reader.linearizable().await?;
        let old = state.read(access::settings)?;
        let current = AccessReport { mode: old.mode.into(), cut_off_limit_ms: old.cut_off_limit_ms, ..self.access()? };
        if !digests.contains(&current.settings_digest()) {
            return Err(RegistryError::SettingsChanged);
        }

        let change = if state.read(level)? >= EXCLUSIVE_CHANGES {
            AccessChange::ReplaceSettings {
                old_mode: old.mode,
                old_cut_off_limit_ms: old.cut_off_limit_ms,
                mode,
                cut_off_limit_ms,
            }
        } else {
            unconditional
        };
        self.set(by, change, is_dry_run).await
    }

    /// Replaces the keys with which the nodes sign tokens. With `now`, all tokens end.
    ///
    /// # Errors
    /// `Denied`, `Access`, `NoQuorum`, `NotConfirmed`.
    pub async fn rotate_keys(&self, by: &Identity, now: bool) -> Result<AccessChanged, RegistryError> {
        self.set(by, AccessChange::RotateTokenKeys { now }, false).await
    }

    async fn set(&self, by: &Identity, change: AccessChange, is_dry_run: bool) -> Result<AccessChanged, RegistryError> {
        let unconfirmed = self.changes.commit(by, &ChangeRight::admin(), change, is_dry_run).await?;
        Ok(AccessChanged { unconfirmed, access: self.access()? })
    }
}
