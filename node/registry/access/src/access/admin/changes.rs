//! Proposes changes on behalf of clients.

use crate::access::control::AccessControl;
use portolan_auth::{AccessDenied, Identity, Need, PrincipalRef, Proof, SignInOrigin, Who};
use portolan_meta::access;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::id::PrincipalId;
use portolan_meta::level::{ACCESS, level};
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query::calendar;
use portolan_meta::row::{GrantPlace, PrincipalKind, PrincipalRow, Role};
use portolan_meta::view::ViewError;
use portolan_registry_base::error::{AccessChangeError, RegistryError};
use portolan_registry_base::protections::moment_text;
use portolan_registry_base::state::{ChangeFence, StateWriter, refused};
use portolan_sabotage::Sabotage;
use std::sync::Arc;

/// A principal with its id.
pub(crate) type KnownPrincipal = (PrincipalId, PrincipalRow);

/// What a client needs for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRight {
    /// The role.
    pub(crate) needed: Role,
    /// The prefix on which it is needed.
    pub(crate) prefix: RepoPrefix,
    /// The role that a refusal names.
    pub(crate) named: Role,
    /// The user who may make the change without the role, if it has shown more than a secret or a stored login.
    pub(crate) owner: Option<PrincipalId>,
    /// The secret that the change revokes. Its owner may do that with the secret itself, and with a stored login.
    pub(crate) secret: Option<u32>,
}

impl ChangeRight {
    /// The right to change the cluster.
    pub fn admin() -> Self {
        Self::role(Role::Admin, RepoPrefix::default())
    }

    pub const fn role(needed: Role, prefix: RepoPrefix) -> Self {
        Self { needed, prefix, named: needed, owner: None, secret: None }
    }

    /// The right to manage a principal with this home.
    pub(crate) fn manage(home: Option<&RepoPrefix>) -> Self {
        match home {
            Some(home) => Self::role(Role::Maintainer, home.clone()),
            None => Self::admin(),
        }
    }

    /// The right to change a principal. A refusal names the same role as for an unknown principal, so that nobody
    /// learns from it which names exist.
    pub(crate) fn existing(row: &PrincipalRow) -> Self {
        Self { named: Role::Admin, ..Self::manage(row.home.as_ref()) }
    }

    /// The right to change the password and the secrets of a principal. Users may change their own.
    pub(crate) fn credentials((id, row): &KnownPrincipal) -> Self {
        Self { owner: (row.kind == PrincipalKind::User).then_some(*id), ..Self::existing(row) }
    }

    /// Whether the owner may make the change without a role. `None`: the client is not the owner.
    fn permits_owner(&self, principal: &PrincipalRef, proof: &Proof) -> Option<bool> {
        (self.owner == Some(principal.id)).then_some(match proof {
            // A thief of the login that docker stores must not be able to replace the password.
            Proof::Password => self.secret.is_some() || !matches!(principal.origin, SignInOrigin::Token(_)),
            Proof::Provider(_) => true,
            // A stolen secret must not create others, but everybody may report it.
            Proof::Secret(number) => self.secret == Some(*number),
            Proof::None | Proof::AdminToken | Proof::Certificate => false,
        })
    }
}

pub struct AccessChanges {
    pub(crate) control: Arc<AccessControl>,
    writer: StateWriter,
    fence: ChangeFence,
}

impl AccessChanges {
    pub(crate) fn new(control: &Arc<AccessControl>, writer: &StateWriter, fence: &ChangeFence) -> Self {
        Self { control: Arc::clone(control), writer: writer.clone(), fence: fence.clone() }
    }

    /// The author of a change, with the grant that permits it. This node may lag behind, so it confirms a refusal.
    pub(crate) async fn author(&self, by: &Identity, right: &ChangeRight) -> Result<Author, RegistryError> {
        self.control.permit_need(by, Need::Principal).await?;
        let principal = match &by.who {
            Who::AdminToken => return Ok(Author::AdminToken),
            Who::Anonymous => return Err(AccessDenied::SignIn { scope: None, defect: None }.into()),
            Who::Principal(principal) => principal,
        };
        let secret = if let Proof::Secret(number) = by.proof { Some(number) } else { None };
        let author = |grant| Author::Principal { id: principal.id, epoch: principal.epoch, secret, grant };
        if let Some(grant) = self.grant(principal, right)? {
            return Ok(author(Some(grant)));
        }
        let permits_owner = right.permits_owner(principal, &by.proof);
        if permits_owner == Some(true) {
            return Ok(author(None));
        }
        let rows = self.control.rows();
        if rows.confirm().await.is_ok() {
            let current = PrincipalRef { subjects: rows.subjects(principal)?, ..principal.clone() };
            if let Some(grant) = self.grant(&current, right)? {
                return Ok(author(Some(grant)));
            }
        }
        Err(match permits_owner {
            Some(_) => AccessChangeError::SecretNotEnough.into(),
            None => AccessDenied::Forbidden { needed: right.named }.into(),
        })
    }

    fn grant(&self, principal: &PrincipalRef, right: &ChangeRight) -> Result<Option<GrantPlace>, RegistryError> {
        let found = self.control.rows().find(&principal.subjects, &right.prefix, right.needed)?;
        Ok(found.map(|found| found.place))
    }

    /// The time at which the client loses the role for a change. `None`: the role never expires, or the client needs
    /// none. This node may lag behind, so it confirms an end.
    pub(super) async fn own_end_ms(&self, by: &Identity, right: &ChangeRight) -> Result<Option<u64>, RegistryError> {
        let Some(own) = by.principal().filter(|own| right.owner != Some(own.id)) else { return Ok(None) };
        let rows = self.control.rows();
        let read = || -> Result<Option<u64>, RegistryError> {
            Ok(rows.find(&rows.subjects(own)?, &right.prefix, right.needed)?.and_then(|found| found.until_ms))
        };
        if read()?.is_none() {
            return Ok(None);
        }

        rows.confirm().await?;
        read()
    }

    /// Refuses a change that gives access for longer than the client has the role for it.
    pub(super) async fn check_delegation(
        &self,
        by: &Identity,
        right: &ChangeRight,
        change: &AccessChange,
    ) -> Result<(), RegistryError> {
        let Some(own) = by.principal() else { return Ok(()) };
        let Some(own_end_ms) = self.own_end_ms(by, right).await? else { return Ok(()) };
        if self.control.rows().read(|view| access::given_until_ms(view, own.id, change))? <= own_end_ms {
            return Ok(());
        }

        let prefix = right.prefix.as_argument().to_owned();
        Err(AccessChangeError::OutlastsRole { role: right.needed, prefix, ends_at: self.date(own_end_ms)? }.into())
    }

    /// A cluster time as a date by the clocks.
    pub(super) fn date(&self, at_ms: u64) -> Result<String, ViewError> {
        Ok(moment_text(self.control.rows().read(calendar)?.date_ms(at_ms)))
    }

    /// Makes a change, and returns its outcome. The apply checks the author again: the grant may have been taken away
    /// since, but another one may permit the change too.
    pub async fn propose(
        &self,
        by: &Identity,
        right: &ChangeRight,
        change: AccessChange,
    ) -> Result<Outcome, RegistryError> {
        let author = self.author(by, right).await?;
        self.check_level().await?;
        self.check_delegation(by, right, &change).await?;
        let name = by.to_string();
        let command =
            |author| Command::Access(Box::new(AccessCommand { author, by: name.clone(), change: change.clone() }));
        let first = command(author);
        let change_name = first.name();
        let mut outcome = self.writer.propose(first).await?;
        if matches!(outcome, Outcome::Refused(Refusal::Access(AccessRefusal::NotPermitted { .. }))) {
            self.control.rows().confirm().await?;
            let author = self.author(by, right).await?;
            self.check_delegation(by, right, &change).await?;
            outcome = self.writer.propose(command(author)).await?;
        }
        match outcome {
            Outcome::Refused(refusal) => Err(unfit(refusal)),
            outcome => {
                tracing::info!(by = name, change = change_name, "users, roles or providers changed");
                Ok(outcome)
            }
        }
    }

    /// Commits a change, or only checks it. Returns the nodes that have not confirmed it.
    pub(super) async fn commit(
        &self,
        by: &Identity,
        right: &ChangeRight,
        change: AccessChange,
        is_dry_run: bool,
    ) -> Result<Vec<String>, RegistryError> {
        if !is_dry_run {
            self.propose(by, right, change).await?;
            return self.unconfirmed().await;
        }
        self.control.rows().confirm().await?;
        let author = self.author(by, right).await?;
        self.check_level().await?;
        let command = Command::Access(Box::new(AccessCommand { author, by: by.to_string(), change }));
        match self.writer.propose_or_rehearse(command, true).await? {
            Outcome::Refused(refusal) => Err(unfit(refusal)),
            _ => Ok(Vec::new()),
        }
    }

    /// The state of an older cluster cannot contain principals. Its nodes would not understand the command.
    async fn check_level(&self) -> Result<(), RegistryError> {
        let rows = self.control.rows();
        if rows.read(level)? < ACCESS {
            rows.confirm().await?;
            if rows.read(level)? < ACCESS {
                return Err(AccessChangeError::UpgradeFirst.into());
            }
        }
        Ok(())
    }

    /// Waits until the other nodes have applied a change. Returns the names of those that may still decide by the
    /// previous state.
    pub async fn unconfirmed(&self) -> Result<Vec<String>, RegistryError> {
        // Sabotaged: the response does not wait for other nodes.
        if portolan_sabotage::is(Sabotage::RevokeWithoutFence) {
            return Ok(Vec::new());
        }
        self.fence.wait_for_all().await
    }

    /// [`Self::find`] for a change. Only admins may know which names do not exist. The others get the same response as
    /// for a principal that they may not change, after the same time.
    pub(crate) async fn find_for(
        &self,
        by: &Identity,
        kind: Option<PrincipalKind>,
        name: &str,
    ) -> Result<KnownPrincipal, RegistryError> {
        if let Some(found) = self.known(kind, name)? {
            return Ok(found);
        }
        let author = self.author(by, &ChangeRight::admin()).await;
        // The leader has confirmed a refusal, so this node has the newest names now.
        if let Some(found) = self.known(kind, name)? {
            return Ok(found);
        }
        author?;
        self.find(kind, name).await
    }

    /// The principal with this name, of this kind if one is given, as far as this node knows.
    pub fn known(&self, kind: Option<PrincipalKind>, name: &str) -> Result<Option<KnownPrincipal>, ViewError> {
        self.control.rows().read(|view| {
            let Some(id) = access::principal_id(view, name)? else { return Ok(None) };
            let row = access::principal(view, id)?.filter(|row| kind.is_none_or(|kind| row.kind == kind));
            Ok(row.map(|row| (id, row)))
        })
    }

    /// Finds a principal by its name, of this kind if one is given. This node may lag behind, so it asks the leader
    /// before it answers that there is none.
    pub async fn find(&self, kind: Option<PrincipalKind>, name: &str) -> Result<KnownPrincipal, RegistryError> {
        if let Some(found) = self.known(kind, name)? {
            return Ok(found);
        }
        self.control.rows().confirm().await?;
        Ok(self.known(kind, name)?.ok_or_else(|| unknown(kind, name))?)
    }
}

/// There is no such principal.
pub(crate) fn unknown(kind: Option<PrincipalKind>, name: &str) -> AccessChangeError {
    AccessChangeError::Unknown { kind: kind.map_or("user, robot or group", PrincipalKind::name), name: name.to_owned() }
}

/// A value of a request is never valid.
pub(crate) fn invalid(what: &'static str, reason: impl Into<String>) -> AccessChangeError {
    AccessChangeError::Invalid { what, reason: reason.into() }
}

/// The error for a change that the state machine has refused.
fn unfit(refusal: Refusal) -> RegistryError {
    match refusal {
        Refusal::Access(AccessRefusal::NotPermitted { needed, .. }) => AccessDenied::Forbidden { needed }.into(),
        Refusal::Access(reason) => AccessChangeError::Refused(reason).into(),
        Refusal::TooMany { what, limit } => AccessChangeError::TooMany { what, limit }.into(),
        Refusal::LevelTooLow { .. } => AccessChangeError::UpgradeFirst.into(),
        other => refused(other),
    }
}
