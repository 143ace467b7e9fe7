//! Identities and decisions. This file joins the parts: `identify` finds out who sends a request, `cache` has the rows,
//! and [`portolan_auth::decide`] decides.
//!
//! - `modes`: what is permitted without a role. `leadership`: whether changes of roles can arrive.

mod leadership;
mod modes;

use super::blocked::{BlockedSecret, BlockedSecrets};
use super::cache::AccessRows;
use super::caller::{Caller, IssuedToken, Readable};
use super::identify::{Identifier, PasswordHasher, ProofValidity, ShownProof, proof_validity};
use super::keys::TokenKeys;
use super::links::AdminLinks;
use super::people::People;
use super::setup::AccessSetup;
use super::tokens::TokenIssuer;
use leadership::LeaderWatch;
use modes::{RequestClass, is_open, is_rehearsed, refusal, rehearsed};
use portolan_auth::{
    AccessDenied, Action, AuthMode, Credentials, Defect, Identity, Need, Permission, PrincipalRef, Proof, Scope, Who,
    decide,
};
use portolan_meta::access;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::id::{NodeId, PrincipalId};
use portolan_meta::immutable::is_immutable;
use portolan_meta::level::{ACCESS, CONSOLE_SESSIONS, GUARDED_PROTECTIONS, level};
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessMode, Role};
use portolan_meta::view::ViewError;
use portolan_oci::{RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateServices, StateWriter, refused};
use portolan_registry_base::telemetry;
use portolan_sabotage::Sabotage;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Interval at which the node looks for something to tell the cluster.
const INTERVAL: Duration = Duration::from_secs(1);

/// Identifies clients and decides what they may do.
pub struct AccessControl {
    setup: AccessSetup,
    node: NodeId,
    cluster_id: String,
    rows: Arc<AccessRows>,
    leader: LeaderWatch,
    identifier: Identifier,
    pub(super) issuer: TokenIssuer,
    writer: StateWriter,
    links: AdminLinks,
    anonymous: Arc<Identity>,
    admin: Arc<Identity>,
}

impl AccessControl {
    pub fn new(setup: AccessSetup, layers: &LowerLayers, state: &StateServices, people: &Arc<People>) -> Arc<Self> {
        let StateServices { reader, writer, .. } = state;
        let consensus = &layers.consensus;
        let (node, cluster_id) = (consensus.node(), consensus.status().cluster_id);
        let rows = Arc::new(AccessRows::new(consensus, reader, BlockedSecrets::open(&setup.data_dir)));
        let keys = TokenKeys::new(&setup.data_dir, (node, setup.node.clone()), &rows, writer);
        Arc::new(Self {
            leader: LeaderWatch::new(consensus),
            identifier: Identifier::new(&rows, people, cluster_id.clone()),
            issuer: TokenIssuer::new(&rows, keys, cluster_id.clone(), setup.auth.token_ms),
            writer: writer.clone(),
            links: AdminLinks::new(),
            anonymous: Arc::new(Identity::anonymous()),
            admin: Arc::new(Identity::admin_token()),
            setup,
            node,
            cluster_id,
            rows,
        })
    }

    /// Announces the key of this node, and proposes what could not wait, until the node stops.
    pub async fn run_until(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.rows.catch_up()).await;
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            if let Some(Err(error)) = stop.run_until_cancelled(self.inform_cluster()).await {
                tracing::debug!(%error, "cannot inform the cluster about keys and secrets now");
            }
        }
    }

    /// How this node treats requests without the necessary role.
    #[must_use]
    pub fn mode(&self) -> AccessMode {
        let committed = self.rows.mode();
        if self.setup.auth.mode == Some(AuthMode::Enforce) {
            return AccessMode::Enforce;
        }
        committed.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the mode of access; this node enforces the roles");
            AccessMode::Enforce
        })
    }

    /// The name of [`Self::mode`] for other nodes; `None` if all of them enforce roles.
    #[must_use]
    pub fn own_mode(&self) -> Option<String> {
        (self.rows.mode().ok()? != AccessMode::Enforce).then(|| self.mode().name().to_owned())
    }

    /// Whether the node has no leader.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.cut_off_ms().is_some()
    }

    /// How long the node has had no leader, in milliseconds. `None`: it has one.
    #[must_use]
    pub fn cut_off_ms(&self) -> Option<u64> {
        self.leader.cut_off_ms()
    }

    /// Waits after the start of this node until it has the newest users and roles. Without a leader, that takes a few
    /// seconds at most, once.
    pub async fn catch_up(&self) {
        self.rows.catch_up().await;
    }

    /// Identifies the sender of a request. Credentials that do not count are no error: everybody may read public
    /// images.
    pub async fn identify(&self, caller: &Caller<'_>) -> Arc<Identity> {
        // Operators need the admin API also while there is no leader.
        if !caller.is_admin_api {
            self.rows.catch_up().await;
        }
        let mode = self.mode();
        if mode == AccessMode::Open && !caller.is_admin_api && self.rows.is_founded().is_ok_and(|is_founded| is_founded)
        {
            // Changes of content by the admin token have its name.
            let is_admin = caller.authorization.is_some_and(|header| {
                matches!(Credentials::parse(Some(header)), Credentials::Other(token) if self.is_admin(caller, &token, mode))
            });
            return Arc::clone(if is_admin { &self.admin } else { &self.anonymous });
        }
        if let Some(identity) = caller.authorization.and_then(|header| self.identifier.by_header(header)) {
            return self.restricted(identity, caller.address);
        }
        let credentials = Credentials::parse(caller.authorization);
        if let Credentials::Other(token) = &credentials
            && self.is_admin(caller, token, mode)
        {
            telemetry::admin_token_uses().increment(1);
            return Arc::clone(&self.admin);
        }
        if caller.authorization.is_none() && !caller.certificate.is_empty() {
            let shown = ShownProof::Certificate(caller.certificate);
            let identity = self.identifier.identify(shown, caller.address).await;
            return self.restricted(identity, caller.address);
        }
        let identity = self.identify_credentials(&credentials, caller.address).await;
        if let Some(header) = caller.authorization {
            self.identifier.remember_header(header, &credentials);
        }
        identity
    }

    /// Identifies a client by credentials in the form of a token request.
    pub async fn identify_credentials(&self, credentials: &Credentials, address: Option<IpAddr>) -> Arc<Identity> {
        if matches!(credentials, Credentials::None) {
            return Arc::clone(&self.anonymous);
        }
        let identity = self.identifier.identify(ShownProof::Credentials(credentials), address).await;
        self.restricted(identity, address)
    }

    /// Whether the client has the admin token, and may use it. Once the cluster has users, it counts only for the admin
    /// API, and only on the machine of the node.
    fn is_admin(&self, caller: &Caller<'_>, token: &str, mode: AccessMode) -> bool {
        let is_local = || !caller.is_forwarded && caller.connection.is_some_and(self.setup.is_own_address);
        // The address last, because that costs system calls.
        self.setup.admin.as_ref().is_some_and(|admin| admin.matches(token))
            && (mode == AccessMode::Open || (caller.is_admin_api && is_local()))
    }

    /// Accepts the code of a link that `portolan console` has printed on this machine, once. The browser with the link
    /// then has the rights of the admin token for the requests of one form. `None`: the link does not count, or not any
    /// more.
    #[must_use]
    pub fn use_link(&self, code: &str) -> Option<Arc<Identity>> {
        let admin = self.setup.admin.as_ref()?;
        if !self.links.accept(admin, code) {
            return None;
        }
        telemetry::admin_token_uses().increment(1);
        tracing::warn!("a browser has used a link of `portolan console`, which has the rights of the admin token");
        Some(Arc::clone(&self.admin))
    }

    /// A new code for a browser that has used one, because it could not create an admin. `None`: the node has no admin
    /// token.
    #[must_use]
    pub fn next_link_code(&self) -> Option<String> {
        self.setup.admin.as_ref().map(AdminLinks::create)
    }

    /// Whether there is a user, a robot or a group, by the local state.
    ///
    /// # Errors
    /// `View`.
    pub fn has_principals(&self) -> Result<bool, RegistryError> {
        Ok(!self.rows.read(|view| access::principals(view, None, None, 1))?.is_empty())
    }

    /// The identity without its rights if the credentials do not work from this address, or if the node has had no
    /// leader for longer than an admin permits. The node remembers identities without that, so it checks each request.
    fn restricted(&self, identity: Arc<Identity>, address: Option<IpAddr>) -> Arc<Identity> {
        let is_over = |limit_ms| self.leader.cut_off_ms().is_some_and(|cut_off_ms| cut_off_ms > limit_ms);
        let defect = if !identity.works_from(address) {
            Defect::WrongNetwork { address }
        } else if identity.principal().is_some() && self.rows.cut_off_limit_ms().is_some_and(is_over) {
            Defect::Undecided
        } else {
            return identity;
        };
        Arc::new(Identity { defect: Some(defect), ..Identity::clone(&identity) })
    }

    /// Checks that a client may perform an action.
    ///
    /// # Errors
    /// `Denied`, `View`.
    pub async fn permit(&self, identity: &Identity, action: &Action) -> Result<Permission, RegistryError> {
        let need = action.need();
        let class = RequestClass::of(action);
        if class == RequestClass::Content && !self.rows.is_founded()? && self.rows.confirm().await.is_err() {
            // The mode of the cluster is unknown, and nothing is stored here.
            return match need {
                Need::Repository { .. } => Err(AccessDenied::Undecided.into()),
                _ => Ok(Permission::without_grant()),
            };
        }

        let permission = self.permit_class(identity, need, class, action.is_of_session()).await?;
        match action {
            Action::DeleteTag { repo, tag } if self.mode() != AccessMode::Open && permission.rehearsed.is_none() => {
                // On the heap, so that all other requests stay small.
                match Box::pin(self.permit_tag_deletion(identity, repo, tag)).await {
                    Err(RegistryError::Denied(denied)) if self.mode() == AccessMode::Rehearse => Ok(rehearsed(denied)),
                    result => result.map(|()| permission),
                }
            }
            _ => Ok(permission),
        }
    }

    /// Checks that a writer of a repository may delete this tag: an immutable tag needs the role `maintainer`.
    ///
    /// # Errors
    /// `Denied`, `NotConfirmed`, `View`.
    pub async fn permit_tag_deletion(
        &self,
        identity: &Identity,
        repo: &RepoName,
        tag: &Tag,
    ) -> Result<(), RegistryError> {
        if self.is_maintainer(identity, repo)? {
            return Ok(());
        }

        // This node may lack the newest settings and roles.
        self.rows.confirm().await?;
        if self.is_guarded(repo, tag)? && !self.is_maintainer(identity, repo)? {
            telemetry::access_refusals(if self.mode() == AccessMode::Rehearse { "rehearsed" } else { "forbidden" })
                .increment(1);
            return Err(AccessDenied::ImmutableTag.into());
        }
        Ok(())
    }

    /// Ignores the scopes of a token, because clients ask for the same scope to delete any tag.
    fn is_maintainer(&self, identity: &Identity, repo: &RepoName) -> Result<bool, ViewError> {
        let unscoped = Identity { scopes: None, ..identity.clone() };
        let need = Need::Repository { repo, role: Role::Maintainer };
        Ok(matches!(identity.who, Who::AdminToken) || self.decide(&unscoped, &need, false)?.is_ok())
    }

    /// Whether only maintainers may delete a tag.
    fn is_guarded(&self, repo: &RepoName, tag: &Tag) -> Result<bool, ViewError> {
        self.rows.read(|view| Ok(level(view)? >= GUARDED_PROTECTIONS && is_immutable(view, repo, tag)?))
    }

    /// Checks that a client has what a handler needs.
    ///
    /// # Errors
    /// `Denied`, `View`.
    pub async fn permit_need(&self, identity: &Identity, need: Need<'_>) -> Result<Permission, RegistryError> {
        self.permit_class(identity, need, RequestClass::of_need(&need), false).await
    }

    async fn permit_class(
        &self,
        identity: &Identity,
        need: Need<'_>,
        class: RequestClass,
        is_of_session: bool,
    ) -> Result<Permission, RegistryError> {
        let mode = self.mode();
        if is_open(mode, class) {
            return Ok(Permission::without_grant());
        }
        let is_rehearsed = is_rehearsed(mode, class, identity);
        let mut decided = self.decide(identity, &need, is_of_session)?;
        // This node may lack the newest roles.
        if !is_rehearsed && decided.as_ref().is_err_and(may_be_outdated) {
            decided = self.decide_again(identity, &need, is_of_session, decided).await?;
        }
        match decided {
            Ok(permission) => Ok(permission),
            Err(denied) => {
                // The first request of a client often has no credentials, and asks for the challenge.
                if is_rehearsed || !identity.is_bare() {
                    telemetry::access_refusals(if is_rehearsed { "rehearsed" } else { denied.label() }).increment(1);
                }
                if is_rehearsed { Ok(rehearsed(denied)) } else { Err(refusal(mode, denied).into()) }
            }
        }
    }

    fn decide(
        &self,
        identity: &Identity,
        need: &Need<'_>,
        is_of_session: bool,
    ) -> Result<Result<Permission, AccessDenied>, ViewError> {
        // Sabotaged: the token alone decides.
        if portolan_sabotage::is(Sabotage::TrustTokenScopes)
            && let (Need::Repository { repo, role }, Some(scopes), None) = (need, &identity.scopes, &identity.defect)
            && scopes.iter().any(|scope| scope.permits(repo, *role))
        {
            return Ok(Ok(Permission::without_grant()));
        }
        let own = identity.principal().map(|principal| &principal.subjects);
        decide(identity, need, is_of_session, |subjects, target, needed| {
            // The subjects of a principal are more than `anyone`.
            let shared = own.filter(|own| own.len() == subjects.len()).unwrap_or_else(|| self.rows.anyone());
            self.rows.find(shared, target, needed)
        })
    }

    /// Decides by the newest state, which may also have new groups of the client. Without a leader, the first decision
    /// stands.
    async fn decide_again(
        &self,
        identity: &Identity,
        need: &Need<'_>,
        is_of_session: bool,
        decided: Result<Permission, AccessDenied>,
    ) -> Result<Result<Permission, AccessDenied>, ViewError> {
        if self.rows.confirm().await.is_err() {
            return Ok(decided);
        }
        let Some(principal) = identity.principal() else { return self.decide(identity, need, is_of_session) };
        let subjects = self.rows.subjects(principal)?;
        let who = Who::Principal(PrincipalRef { subjects, ..principal.clone() });
        self.decide(&Identity { who, ..identity.clone() }, need, is_of_session)
    }

    /// Whether the client may read a repository, by the local state.
    ///
    /// # Errors
    /// `View`.
    pub fn may_read(&self, identity: &Identity, repo: &RepoName) -> Result<bool, RegistryError> {
        self.has(identity, &Need::Repository { repo, role: Role::Reader })
    }

    /// Whether the client has what a part of a response needs, by the local state. This does not count as a refusal.
    ///
    /// # Errors
    /// `View`.
    pub fn has(&self, identity: &Identity, need: &Need<'_>) -> Result<bool, RegistryError> {
        Ok(self.mode() != AccessMode::Enforce || self.decide(identity, need, false)?.is_ok())
    }

    /// Whether [`Self::permit`] would permit an action by the local state. This does not count as a refusal.
    ///
    /// # Errors
    /// `View`.
    pub fn may(&self, identity: &Identity, action: &Action) -> Result<bool, RegistryError> {
        if let Action::DeleteTag { repo, tag } = action
            && self.mode() == AccessMode::Enforce
            && self.is_guarded(repo, tag)?
            && !self.is_maintainer(identity, repo)?
        {
            return Ok(false);
        }
        self.may_class(identity, &action.need(), RequestClass::of(action))
    }

    /// Whether [`Self::permit_need`] would permit this by the local state. This does not count as a refusal.
    ///
    /// # Errors
    /// `View`.
    pub fn may_need(&self, identity: &Identity, need: &Need<'_>) -> Result<bool, RegistryError> {
        self.may_class(identity, need, RequestClass::of_need(need))
    }

    fn may_class(&self, identity: &Identity, need: &Need<'_>, class: RequestClass) -> Result<bool, RegistryError> {
        let mode = self.mode();
        let is_permitted = is_open(mode, class) || is_rehearsed(mode, class, identity);
        Ok(is_permitted || self.decide(identity, need, false)?.is_ok())
    }

    /// The repositories that the client may read, by the local state. An access token does not narrow this list: it
    /// contains names only, and clients do not ask for another token after a short list.
    ///
    /// # Errors
    /// `View`.
    pub fn readable(&self, identity: &Identity) -> Result<Readable, RegistryError> {
        if self.mode() != AccessMode::Enforce {
            return Ok(Readable::All);
        }
        let subjects: &[PrincipalId] = if identity.defect.is_none() { identity.subjects() } else { self.rows.anyone() };
        let now_ms = self.rows.now_ms();
        let prefixes = self.rows.read(|view| access::readable(view, subjects, now_ms))?;
        let is_all = prefixes.iter().any(|prefix| prefix.as_str().is_empty());
        Ok(if is_all { Readable::All } else { Readable::Below(prefixes) })
    }

    /// Issues an access token for the permitted part of `asked`.
    ///
    /// # Errors
    /// `Denied`; `NoQuorum`, `NotConfirmed` while the key of this node is not committed; `Access` during an upgrade.
    pub async fn issue(
        &self,
        identity: &Identity,
        asked: Vec<Scope>,
        wants_sign_in: bool,
    ) -> Result<IssuedToken, RegistryError> {
        let issued = self.issuer.issue(self.mode(), identity, asked, wants_sign_in).await;
        if let Err(RegistryError::Denied(denied)) = &issued
            && !identity.is_bare()
        {
            telemetry::access_refusals(denied.label()).increment(1);
        }
        issued
    }

    /// Issues a sign-in token for a person that a provider has identified.
    ///
    /// # Errors
    /// `Denied` if the person was removed meanwhile; as [`Self::issue`].
    pub async fn issue_sign_in(&self, person: PrincipalId, provider: &str) -> Result<String, RegistryError> {
        let Some(row) = self.rows.read(|view| access::principal(view, person))? else {
            return Err(AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) }.into());
        };
        self.issuer.sign_in((person, &row), provider).await
    }

    /// Issues the token of a session in the console, for a client that has just signed in. A sign-out revokes it.
    ///
    /// # Errors
    /// As [`Self::issue`].
    pub async fn issue_session(&self, identity: &Identity) -> Result<String, RegistryError> {
        // If this node does not know the last sign-out yet, the session expires immediately. Without a leader, that is
        // better than no sign-in.
        if !self.is_cut_off()
            && let Err(error) = self.rows.confirm().await
        {
            tracing::debug!(%error, "cannot confirm the last sign-out of an account");
        }
        self.issuer.session(identity).await
    }

    /// Whether the console accepts this cookie of a user or robot. A sign-out could not revoke a secret or a login of
    /// docker, which version 0.5 has put into cookies.
    #[must_use]
    pub fn accepts_as_session(&self, cookie: &str) -> bool {
        self.issuer.session_epoch_of(cookie).is_some()
            || self.rows.read(level).is_ok_and(|level| level < CONSOLE_SESSIONS)
    }

    /// Whether the principal, its proof and its role still exist. A secret that has ended since the request still
    /// counts; a role that has ended does not.
    ///
    /// # Errors
    /// `View`.
    pub(crate) fn still_permits(
        &self,
        principal: PrincipalId,
        proof: &Proof,
        repo: Option<&RepoName>,
        role: Role,
    ) -> Result<bool, RegistryError> {
        let target = repo.map(RepoPrefix::from).unwrap_or_default();
        if principal == PrincipalId::ANYONE {
            return Ok(self.rows.find(self.rows.anyone(), &target, role)?.is_some());
        }
        let Some(row) = self.rows.read(|view| access::principal(view, principal))? else { return Ok(false) };
        let is_blocked = matches!(proof, Proof::Secret(number) if self.rows.is_blocked(principal, *number));
        let validity = self.rows.read(|view| proof_validity(view, (principal, &row), proof, 0))?;
        if is_blocked || !matches!(validity, ProofValidity::Valid { .. }) {
            return Ok(false);
        }
        Ok(self.rows.find(&access::subjects(principal, &row).into(), &target, role)?.is_some())
    }

    /// Refuses a secret at this node immediately, and proposes its revocation when there is a leader. `None`: all
    /// secrets that this node knows.
    ///
    /// # Errors
    /// The file in the data folder cannot be written. The node refuses the secrets until it stops.
    pub fn block(&self, principal: PrincipalId, secret: Option<u32>) -> io::Result<()> {
        let row = self.rows.read(|view| access::principal(view, principal)).map_err(io::Error::other)?;
        let known = row.into_iter().flat_map(|row| row.secrets).map(|secret| secret.number);
        // Not those that are created later, perhaps in answer to this.
        let numbers: Vec<u32> = secret.map_or_else(|| known.collect(), |secret| vec![secret]);
        tracing::warn!(
            principal = principal.0,
            ?numbers,
            "this node refuses secrets that the cluster has not revoked yet"
        );
        self.rows.blocked.block(numbers.into_iter().map(|secret| BlockedSecret { principal, secret }))
    }

    /// Announces the key of this node, revokes blocked secrets, and records the uses of secrets, as far as necessary.
    async fn inform_cluster(&self) -> Result<(), RegistryError> {
        // Every second, so that the time without a leader is known.
        if self.is_cut_off() || self.rows.read(level)? < ACCESS {
            return Ok(());
        }
        self.revoke_blocked().await?;
        // In the mode `open`, few clients need tokens, and the first one waits for the key.
        if self.mode() != AccessMode::Open {
            self.issuer.keys.signing().await?;
        }
        let uses = self.identifier.uses.due(Instant::now());
        if !uses.is_empty() {
            self.propose(AccessChange::RecordUses { uses: uses.clone() }).await?;
            self.identifier.uses.recorded(&uses, Instant::now());
        }
        Ok(())
    }

    async fn revoke_blocked(&self) -> Result<(), RegistryError> {
        let blocked = self.rows.blocked.all();
        if blocked.is_empty() {
            return Ok(());
        }
        for BlockedSecret { principal, secret } in &blocked {
            self.propose(AccessChange::RevokeSecrets { principal: *principal, number: Some(*secret) }).await?;
        }
        tracing::info!(secrets = blocked.len(), "the cluster has revoked the secrets that this node refuses");
        if let Err(error) = self.rows.blocked.forget(&blocked) {
            tracing::warn!(%error, "cannot update the file of revoked secrets; they will be revoked again");
        }
        Ok(())
    }

    /// Proposes a change on behalf of this node.
    pub(crate) async fn propose(&self, change: AccessChange) -> Result<(), RegistryError> {
        let command = AccessCommand { author: Author::Node, by: self.setup.node.clone(), change };
        match self.writer.propose(Command::Access(Box::new(command))).await? {
            // The principal or the secret was removed meanwhile.
            Outcome::Done
            | Outcome::Refused(Refusal::Access(AccessRefusal::UnknownPrincipal | AccessRefusal::UnknownSecret(_))) => {
                Ok(())
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("Access")),
        }
    }

    pub const fn rows(&self) -> &Arc<AccessRows> {
        &self.rows
    }

    /// Runs hashes of new passwords, under the same limit as checks of passwords.
    pub(crate) const fn hasher(&self) -> &PasswordHasher {
        &self.identifier.hasher
    }

    /// Name and id of this node.
    pub fn node(&self) -> (&str, NodeId) {
        (&self.setup.node, self.node)
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }
}

/// Whether a newer state may permit the request. The challenge for a client without credentials needs no confirmation.
const fn may_be_outdated(denied: &AccessDenied) -> bool {
    matches!(denied, AccessDenied::Forbidden { .. } | AccessDenied::AnonymousToken { .. })
}
