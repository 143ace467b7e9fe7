//! The sign-out from the console.

use super::service::AccessAdmin;
use portolan_auth::PrincipalRef;
use portolan_meta::access::session_epoch;
use portolan_meta::command::AccessChange;
use portolan_meta::level::{CONSOLE_SESSIONS, level};
use portolan_registry_base::error::{AccessChangeError, RegistryError};

impl AccessAdmin {
    /// Revokes all sessions of an account in the console, but not its logins of docker. Returns the nodes that have not
    /// confirmed that.
    ///
    /// # Errors
    /// `Access` before the upgrade is finished; `NoQuorum`, `NotConfirmed`.
    pub async fn end_sessions(&self, account: &PrincipalRef) -> Result<Vec<String>, RegistryError> {
        let state = self.reader.linearizable().await?;
        if state.read(level)? < CONSOLE_SESSIONS {
            return Err(AccessChangeError::UpgradeFirst.into());
        }

        let epoch = state.read(|view| session_epoch(view, account.id))? + 1;
        self.changes.control.propose(AccessChange::EndSessions { principal: account.id, epoch }).await?;
        self.changes.unconfirmed().await
    }
}
