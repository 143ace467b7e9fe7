//! The sign-out from the console, and the logout of a command line.

use super::changes::invalid;
use super::service::AccessAdmin;
use crate::access::report::AccessChanged;
use portolan_auth::{Identity, PrincipalRef};
use portolan_meta::access::session_epoch;
use portolan_meta::command::AccessChange;
use portolan_meta::level::{CONSOLE_SESSIONS, REVOKED_LOGINS, level};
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

    /// Revokes the sign-in token that the client has shown, and the tokens that were issued for it. The other logins of
    /// the account remain valid.
    ///
    /// # Errors
    /// `Access` for other credentials, and before the upgrade is finished; `NoQuorum`, `NotConfirmed`.
    pub async fn revoke_login(&self, by: &Identity) -> Result<AccessChanged, RegistryError> {
        let control = &self.changes.control;
        let Some(claims) = control.issuer.sign_in_claims(by) else {
            return Err(invalid("credentials", "authenticate with the sign-in token that you want to revoke").into());
        };
        if self.reader.linearizable().await?.read(level)? < REVOKED_LOGINS {
            return Err(AccessChangeError::UpgradeFirst.into());
        }

        let login = claims.login_id().to_owned();
        control.propose(AccessChange::RevokeLogin { principal: claims.id, login }).await?;
        let unconfirmed = self.changes.unconfirmed().await?;
        Ok(AccessChanged { unconfirmed, access: self.access()? })
    }
}
