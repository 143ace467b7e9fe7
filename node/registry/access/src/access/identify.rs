//! Finds out who sends a request, by the credentials in it.
//!
//! A check costs a hash and one row at most once per client and revision of the rows. Only passwords and identity
//! tokens of providers cost more; `memory` keeps their results over changes of other rows.
//!
//! - `memory`: known credentials. `validity`: whether a proof still counts. `hashing`: passwords. `uses`: the days on
//!   which secrets were used.

mod hashing;
mod memory;
mod uses;
mod validity;

use super::cache::AccessRows;
use super::guesses::{GuessLimits, SignInAttempt};
use super::people::{People, ProviderError, SignedIn};
pub(crate) use hashing::PasswordHasher;
pub(crate) use memory::ShownProof;
use memory::{CredentialKey, CredentialMemory, PasswordAnswer, PasswordCheck};
use portolan_auth::{
    Credentials, Defect, Identity, PasswordHash, PrincipalRef, Proof, ReceivedToken, SESSION_GRACE_MS, Scope,
    SecretText, SignInOrigin, TokenClaims, TokenKeyId, Who, equal,
};
use portolan_meta::access;
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::{ACCESS_TEXT_BYTES, TOKEN_KEY_KEPT_MS};
use portolan_meta::row::{ExternalId, PrincipalKind, PrincipalRow, TokenKeyRow};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use uses::{SecretUses, next_day_ms};
use validity::proof_networks;
pub(crate) use validity::{ProofValidity, proof_validity, sign_in_ends_ms};

/// Time for which a password counts that a directory has accepted.
const ACCEPTED_MS: u64 = 10 * 60 * 1_000;
/// Time for which such a password counts while the directory cannot be reached.
const ACCEPTED_OFFLINE_MS: u64 = 12 * 60 * 60 * 1_000;
/// Time after which a wrong password is checked again, and one that a directory could not check.
const ASK_AGAIN_MS: u64 = 60 * 1_000;
/// Shortest time after which a client learns that a password is wrong. Checks differ in their duration: only unknown
/// names need a question to a directory, and imported passwords have slower hashes.
const WRONG_AFTER: Duration = Duration::from_secs(1);
/// Time for which a verified identity token counts. It equals the tolerance for the clocks of its issuer.
const IDENTITY_TOKEN_MS: u64 = 60 * 1_000;

type PrincipalEntry = (PrincipalId, PrincipalRow);

pub(crate) struct Identifier {
    rows: Arc<AccessRows>,
    people: Arc<People>,
    cluster_id: String,
    memory: CredentialMemory,
    guesses: GuessLimits,
    pub(crate) hasher: PasswordHasher,
    pub(crate) uses: SecretUses,
}

/// What this node finds out about credentials.
struct CheckedCredentials {
    identity: Identity,
    /// Time until which the identity counts, unless a row changes.
    until_ms: u64,
    /// Whether the result would be the same in a newer state.
    is_final: bool,
}

impl CheckedCredentials {
    fn valid(identity: Identity, until_ms: u64) -> Self {
        Self { identity, until_ms, is_final: true }
    }

    /// This node does not know the credentials, but a newer state may.
    fn unknown(defect: Defect) -> Self {
        Self { is_final: false, ..Self::refused(defect) }
    }

    fn refused(defect: Defect) -> Self {
        let identity = Identity { defect: Some(defect), ..Identity::anonymous() };
        Self { identity, until_ms: 0, is_final: true }
    }

    /// Limits the time for which the identity counts.
    fn until(self, until_ms: u64) -> Self {
        Self { until_ms: self.until_ms.min(until_ms), ..self }
    }
}

impl Identifier {
    pub(crate) fn new(rows: &Arc<AccessRows>, people: &Arc<People>, cluster_id: String) -> Self {
        Self {
            rows: Arc::clone(rows),
            people: Arc::clone(people),
            cluster_id,
            memory: CredentialMemory::new(),
            guesses: GuessLimits::new(),
            hasher: PasswordHasher::new(),
            uses: SecretUses::default(),
        }
    }

    /// The identity behind credentials. Known ones cost no `await`.
    pub(crate) async fn identify(&self, shown: ShownProof<'_>, address: Option<IpAddr>) -> Arc<Identity> {
        let key = self.memory.key(shown);
        match self.memory.identity(&key, self.rows.revision(), self.rows.now_ms()) {
            Some(identity) => identity,
            // On the heap, so that requests with known credentials stay small.
            None => Box::pin(self.examine(shown, key, address)).await,
        }
    }

    /// The identity behind an `Authorization` header that this node knows. It need not even be parsed.
    pub(crate) fn by_header(&self, header: &str) -> Option<Arc<Identity>> {
        let (key, revision) = (self.memory.header_key(header), self.rows.revision());
        self.memory.identity(&key, revision, self.rows.now_ms())
    }

    /// Remembers the identity behind a header with these credentials, if they are valid.
    pub(crate) fn remember_header(&self, header: &str, credentials: &Credentials) {
        let key = self.memory.key(ShownProof::Credentials(credentials));
        self.memory.remember_header(self.memory.header_key(header), &key);
    }

    /// Checks credentials. This node may lag behind, so it asks the leader for the newest state before it refuses
    /// unknown ones. Without a leader, nobody can tell.
    async fn examine(&self, shown: ShownProof<'_>, key: CredentialKey, address: Option<IpAddr>) -> Arc<Identity> {
        let mut is_confirmed = false;
        loop {
            let revision = self.rows.revision();
            let checked = self.check(shown, key, address).await.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot read the rows about access");
                CheckedCredentials::refused(Defect::Undecided)
            });
            if checked.is_final || is_confirmed {
                return self.settle(shown, key, address, revision, checked);
            }
            if self.rows.confirm().await.is_err() {
                // A guess counts as such, although its result stays unknown.
                let mut identity = self.refuse(shown, key, address, checked.identity);
                if identity.defect.as_ref().is_some_and(|defect| !matches!(defect, Defect::Guessing { .. })) {
                    identity.defect = Some(Defect::Undecided);
                }
                return Arc::new(identity);
            }
            is_confirmed = true;
        }
    }

    fn settle(
        &self,
        shown: ShownProof<'_>,
        key: CredentialKey,
        address: Option<IpAddr>,
        revision: u64,
        checked: CheckedCredentials,
    ) -> Arc<Identity> {
        let CheckedCredentials { identity, until_ms, .. } = checked;
        if identity.defect.is_some() {
            return Arc::new(self.refuse(shown, key, address, identity));
        }
        let identity = Arc::new(identity);
        self.memory.remember_identity(key, &identity, (revision, until_ms));
        identity
    }

    /// Names the account of credentials that do not count, and counts a wrong password or secret. Tokens are not
    /// counted: nobody can guess a signature, and after a change of the keys every client of a network has a wrong one.
    fn refuse(
        &self,
        shown: ShownProof<'_>,
        key: CredentialKey,
        address: Option<IpAddr>,
        identity: Identity,
    ) -> Identity {
        let account = if identity.principal().is_none() { self.account(shown) } else { None };
        let identity = Identity { account, ..identity };
        let name = match shown {
            ShownProof::Credentials(Credentials::Password { name, .. }) => Some(name.as_str()),
            ShownProof::Credentials(Credentials::Secret(_)) => None,
            _ => return identity,
        };
        if identity.defect != Some(Defect::Wrong) {
            return identity;
        }
        let attempt = self.guesses.attempt(address, name);
        if let Some(retry_after_s) = self.guesses.wait_s(attempt) {
            return Identity { defect: Some(Defect::Guessing { retry_after_s }), ..identity };
        }
        self.guesses.failed(attempt, key.fingerprint());
        identity
    }

    /// The user or robot whose credentials these would be.
    fn account(&self, shown: ShownProof<'_>) -> Option<Arc<str>> {
        let row = match shown {
            ShownProof::Credentials(Credentials::Secret(secret)) => {
                self.rows.read(|view| access::principal(view, secret.principal)).ok()?
            }
            ShownProof::Credentials(
                Credentials::Password { name, .. } | Credentials::Token { name: Some(name), .. },
            ) if !name.is_empty() => match self.rows.read(|view| named(view, name)).ok()? {
                Some((_, row)) => Some(row),
                None => return Some(self.memory.pseudonym(name).into()),
            },
            _ => None,
        };
        row.map(|row| row.name.into())
    }

    async fn check(
        &self,
        shown: ShownProof<'_>,
        key: CredentialKey,
        address: Option<IpAddr>,
    ) -> Result<CheckedCredentials, ViewError> {
        let now_ms = self.rows.now_ms();
        let credentials = match shown {
            ShownProof::Certificate(names) => return self.by_certificate(names, now_ms),
            ShownProof::Credentials(credentials) => credentials,
        };
        match credentials {
            Credentials::None => Ok(CheckedCredentials::valid(Identity::anonymous(), u64::MAX)),
            Credentials::Secret(secret) => self.by_secret(secret, address, now_ms),
            Credentials::Password { password, .. } if password.is_empty() => {
                Ok(CheckedCredentials::refused(Defect::NoPassword))
            }
            Credentials::Password { name, password } if !is_plausible(name, password) => {
                Ok(CheckedCredentials::refused(Defect::Wrong))
            }
            Credentials::Password { name, password } => {
                let attempt = self.guesses.attempt(address, Some(name));
                self.by_password((name, password), key, attempt, now_ms).await
            }
            Credentials::Token { name, token } => match ReceivedToken::parse(token, &self.cluster_id) {
                Some(received) => self.by_token(&received, token, key, now_ms),
                None => self.by_identity_token(name.as_deref(), token, now_ms).await,
            },
            Credentials::Other(_) => Ok(CheckedCredentials::refused(Defect::InvalidToken)),
        }
    }

    /// A robot with this client certificate. Others are clients without credentials.
    fn by_certificate(&self, names: &[String], now_ms: u64) -> Result<CheckedCredentials, ViewError> {
        self.rows.read(|view| {
            for name in names {
                let external = ExternalId { provider: ExternalId::CERTIFICATE.to_owned(), subject: name.clone() };
                if let Some(id) = access::external(view, PrincipalKind::Robot, &external)?
                    && let Some(row) = access::principal(view, id)?
                {
                    return self.judge(view, (id, &row), Proof::Certificate, now_ms);
                }
            }
            let nobody = CheckedCredentials::valid(Identity::anonymous(), u64::MAX);
            Ok(CheckedCredentials { is_final: false, ..nobody })
        })
    }

    fn by_secret(
        &self,
        secret: &SecretText,
        address: Option<IpAddr>,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        self.rows.read(|view| {
            let Some(row) = access::principal(view, secret.principal)? else {
                return Ok(CheckedCredentials::unknown(Defect::Wrong));
            };
            let Some(stored) = row.secrets.iter().find(|stored| stored.number == secret.number) else {
                return Ok(CheckedCredentials::unknown(Defect::Wrong));
            };
            if !equal(&stored.hash, &secret.hash()) || self.rows.is_blocked(secret.principal, secret.number) {
                return Ok(CheckedCredentials::refused(Defect::Wrong));
            }
            let checked = self.judge(view, (secret.principal, &row), Proof::Secret(secret.number), now_ms)?;
            if !checked.identity.works_from(address) {
                // This is no use. If the node remembered the identity, it would not note the first use of the day.
                return Ok(checked.until(0));
            }
            if checked.identity.defect.is_none() {
                let used_ms = access::activity(view, secret.principal)?.used_ms;
                let known_ms = used_ms.get(&secret.number).copied().unwrap_or_default();
                self.uses.note(secret.principal, secret.number, known_ms, now_ms);
            }
            // The first use of each day is noted.
            Ok(checked.until(next_day_ms(now_ms)))
        })
    }

    async fn by_password(
        &self,
        (name, password): (&str, &str),
        key: CredentialKey,
        attempt: SignInAttempt,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        let running = self.memory.check_lock(key);
        let _turn = running.lock().await;
        let revision = self.rows.revision();
        let user = self.rows.read(|view| named(view, name))?;
        let known = self.memory.password(&key, version(user.as_ref()));
        let check = match known {
            Some(check) if check.counts(revision, now_ms) => check,
            earlier => {
                let _slot = self.guesses.check_slot(attempt).await;
                if let Some(retry_after_s) = self.guesses.wait_s(attempt) {
                    return Ok(CheckedCredentials::refused(Defect::Guessing { retry_after_s }));
                }
                let (begun, pending) = (Instant::now(), self.guesses.begin(attempt));
                let check = self.check_password((name, password), (revision, user.as_ref()), earlier, now_ms).await;
                if check.as_ref().is_ok_and(|check| check.answer == PasswordAnswer::Wrong) {
                    sleep_until(begun + WRONG_AFTER).await;
                }
                pending.end();
                let check = match check {
                    Ok(check) => check,
                    Err(defect) => return Ok(CheckedCredentials::refused(defect)),
                };
                // It counts for the user as read before the check: the password may have changed meanwhile.
                self.memory.remember_password(key, check.clone());
                check
            }
        };
        let (user, proof) = match check.answer {
            PasswordAnswer::Wrong => return Ok(CheckedCredentials::unknown(Defect::Wrong)),
            PasswordAnswer::Right => (user, Proof::Password),
            PasswordAnswer::SignedIn { principal, provider } => {
                let row = self.rows.read(|view| access::principal(view, principal))?;
                (row.map(|row| (principal, row)), Proof::Provider(provider))
            }
        };
        let Some((id, row)) = user else { return Ok(CheckedCredentials::unknown(Defect::Wrong)) };
        let checked = self.rows.read(|view| self.judge(view, (id, &row), proof, now_ms))?;
        if checked.identity.defect.is_none() {
            self.guesses.succeeded(attempt);
        }
        Ok(checked.until(check.until_ms))
    }

    /// Checks a password, which takes long. The defect says why that is impossible now. `revision` is that of the rows
    /// from which `user` was read.
    async fn check_password(
        &self,
        (name, password): (&str, &str),
        (revision, user): (u64, Option<&PrincipalEntry>),
        earlier: Option<PasswordCheck>,
        now_ms: u64,
    ) -> Result<PasswordCheck, Defect> {
        let done =
            |answer, until_ms| PasswordCheck { user: version(user), revision: None, answer, at_ms: now_ms, until_ms };
        // For all names alike, so that the time of a repeated guess does not reveal which of them are users here. This
        // counts only until a row changes, such as the settings of a directory.
        let wrong = || PasswordCheck {
            revision: Some(revision),
            ..done(PasswordAnswer::Wrong, now_ms.saturating_add(ASK_AGAIN_MS))
        };
        let stored = user.and_then(|(_, row)| PasswordHash::parse(row.password.as_deref()?));
        let external = user.and_then(|(_, row)| row.external.as_ref().filter(|_| row.kind == PrincipalKind::User));
        let is_local = stored.is_some() || (user.is_some() && external.is_none());
        // Also for names that only a directory can know, so that the time does not reveal which of them are users here.
        // The copy of the password is erased from memory afterwards.
        let candidate = Credentials::of_password(name, password);
        let is_right = self.hasher.run(move || verify(stored.as_ref(), &candidate)).await;
        let is_right = is_right.map_err(|error| too_busy(&error))?;
        if is_local {
            return Ok(if is_right { done(PasswordAnswer::Right, u64::MAX) } else { wrong() });
        }
        match self.people.check_password(name, external, password).await {
            Ok(Some(SignedIn { principal, provider, name: user_name })) => {
                let answer = PasswordAnswer::SignedIn { principal, provider };
                let check = done(answer, now_ms.saturating_add(ACCEPTED_MS));
                // The first sign-in has just created the user, unless the person has signed in with an e-mail address
                // or the like, which is the name of nobody here.
                let created = (user_name == name).then_some((principal, 0));
                Ok(PasswordCheck { user: check.user.or(created), ..check })
            }
            Ok(None) | Err(ProviderError::Unknown(_)) => Ok(wrong()),
            Err(error) => {
                tracing::warn!(%error, "cannot check a password at the directory");
                let is_recent = |check: &PasswordCheck| {
                    let until_ms = check.at_ms.saturating_add(ACCEPTED_OFFLINE_MS);
                    now_ms < until_ms && matches!(check.answer, PasswordAnswer::SignedIn { .. })
                };
                let check = earlier.filter(is_recent).ok_or(Defect::Undecided)?;
                Ok(PasswordCheck { until_ms: now_ms.saturating_add(ASK_AGAIN_MS), ..check })
            }
        }
    }

    /// An access token or a sign-in token of this cluster.
    fn by_token(
        &self,
        received: &ReceivedToken,
        token: &str,
        key: CredentialKey,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        self.rows.read(|view| {
            let signer = received.key;
            let counts = |known: &&TokenKeyRow| {
                let ends_ms = known.retired_ms.map(|retired_ms| retired_ms.saturating_add(TOKEN_KEY_KEPT_MS));
                TokenKeyId::of(signer.node, &known.public) == signer && ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
            };
            let keys = access::token_keys(view, signer.node)?.keys;
            let Some(known) = keys.iter().find(counts) else {
                return Ok(CheckedCredentials::unknown(Defect::InvalidToken));
            };
            if !self.memory.is_signed_by(&key, &known.public) {
                if !received.verify(&known.public) {
                    return Ok(CheckedCredentials::refused(Defect::InvalidToken));
                }
                self.memory.remember_signer(key, known.public);
            }
            self.by_claims(view, &received.claims, token, now_ms)
        })
    }

    fn by_claims(
        &self,
        view: &dyn View,
        claims: &TokenClaims,
        token: &str,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        let ends_ms = claims.exp.saturating_mul(1_000);
        let scopes: Option<Arc<[Scope]>> = claims.access.as_ref().map(|scopes| scopes.as_slice().into());
        if claims.id == PrincipalId::ANYONE {
            if now_ms >= ends_ms {
                return Ok(CheckedCredentials::refused(Defect::InvalidToken));
            }
            let identity = Identity { scopes: Some(scopes.unwrap_or_default()), ..Identity::anonymous() };
            return Ok(CheckedCredentials::valid(identity, ends_ms));
        }
        let Some(row) = access::principal(view, claims.id)? else {
            return Ok(CheckedCredentials::unknown(Defect::InvalidToken));
        };
        let (Ok(proof), true) = (claims.proof.parse::<Proof>(), claims.epoch >= row.epoch) else {
            return Ok(CheckedCredentials::refused(Defect::InvalidToken));
        };
        if access::is_login_revoked(view, claims.login_id())? {
            return Ok(CheckedCredentials::refused(Defect::InvalidToken));
        }
        if let Some(session) = claims.session {
            match session.cmp(&access::session_epoch(view, claims.id)?) {
                Ordering::Less => return Ok(CheckedCredentials::refused(Defect::InvalidToken)),
                Ordering::Greater => return Ok(CheckedCredentials::unknown(Defect::InvalidToken)),
                Ordering::Equal => {}
            }
        }
        let mut checked = self.judge(view, (claims.id, &row), proof, now_ms)?;
        if claims.epoch > row.epoch || checked.identity.defect.is_some() {
            let is_final = checked.is_final && claims.epoch == row.epoch;
            return Ok(CheckedCredentials { is_final, ..CheckedCredentials::refused(Defect::InvalidToken) });
        }
        let defect = if now_ms < ends_ms {
            None
        } else if claims.access.is_some() && now_ms < ends_ms.saturating_add(SESSION_GRACE_MS) {
            Some(Defect::ExpiredToken)
        } else {
            return Ok(CheckedCredentials::refused(Defect::InvalidToken));
        };
        if let Who::Principal(principal) = &mut checked.identity.who {
            principal.origin = if scopes.is_none() { SignInOrigin::Token(token.into()) } else { SignInOrigin::Machine };
        }
        let identity = Identity { scopes, defect, ..checked.identity };
        Ok(CheckedCredentials { identity, until_ms: checked.until_ms.min(ends_ms), is_final: true })
    }

    /// An identity token of a provider, which a robot shows instead of a secret.
    async fn by_identity_token(
        &self,
        name: Option<&str>,
        token: &str,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        let robot = match name {
            Some(name) => self.rows.read(|view| named(view, name))?,
            None => None,
        };
        let Some((id, row)) = robot.filter(|(_, row)| !row.workloads.is_empty()) else {
            return Ok(CheckedCredentials::unknown(Defect::InvalidToken));
        };
        match self.people.check_workload(&row, token).await {
            Ok(provider) => {
                let checked = self.rows.read(|view| self.judge(view, (id, &row), Proof::Provider(provider), now_ms))?;
                Ok(checked.until(now_ms.saturating_add(IDENTITY_TOKEN_MS)))
            }
            Err(error @ (ProviderError::Refused { .. } | ProviderError::Unknown(_))) => {
                tracing::info!(robot = row.name, %error, "refused an identity token");
                Ok(CheckedCredentials::unknown(Defect::InvalidToken))
            }
            Err(ProviderError::WrongClaims { provider, reason }) => {
                tracing::info!(robot = row.name, provider, reason, "refused an identity token");
                Ok(CheckedCredentials::unknown(Defect::WrongClaims { reason: reason.into() }))
            }
            Err(error @ (ProviderError::Unreachable { .. } | ProviderError::Registry(_))) => {
                tracing::warn!(robot = row.name, %error, "cannot verify an identity token");
                Ok(CheckedCredentials::refused(Defect::Undecided))
            }
        }
    }

    /// The identity of a principal whose proof is right, unless the rows say that it does not count any more.
    fn judge(
        &self,
        view: &dyn View,
        (id, row): (PrincipalId, &PrincipalRow),
        proof: Proof,
        now_ms: u64,
    ) -> Result<CheckedCredentials, ViewError> {
        if matches!(proof, Proof::Secret(number) if self.rows.is_blocked(id, number)) {
            return Ok(CheckedCredentials::refused(Defect::Wrong));
        }
        // A client with a right proof learns why it does not count, and the audit log can name the client.
        let (until_ms, defect) = match proof_validity(view, (id, row), &proof, now_ms)? {
            ProofValidity::Valid { until_ms } => (until_ms, None),
            ProofValidity::Ended { at_ms } => (0, Some(Defect::Ended { at_ms })),
            ProofValidity::Disabled => (0, Some(Defect::Disabled)),
            ProofValidity::Lapsed => (0, Some(Defect::Lapsed)),
            ProofValidity::Invalid => return Ok(CheckedCredentials::unknown(Defect::Wrong)),
        };
        // An admin may have enabled the principal since, or the person may have signed in at another node.
        let is_final = !matches!(defect, Some(Defect::Disabled | Defect::Lapsed));
        let origin = match proof {
            Proof::Password | Proof::Provider(_) => SignInOrigin::Person,
            Proof::Secret(_) | Proof::Certificate | Proof::None | Proof::AdminToken => SignInOrigin::Machine,
        };
        let name = row.name.as_str().into();
        let subjects = access::subjects(id, row).into();
        let who = Who::Principal(PrincipalRef { id, name, kind: row.kind, subjects, epoch: row.epoch, origin });
        let networks = proof_networks(row, &proof);
        let identity = Identity { who, proof, scopes: None, networks, defect, account: None };
        Ok(CheckedCredentials { is_final, ..CheckedCredentials::valid(identity, until_ms) })
    }
}

/// Whether somebody may have this name and password. A password that begins like a secret is one with a typing error.
fn is_plausible(name: &str, password: &str) -> bool {
    let is_text = |text: &str| (1..=ACCESS_TEXT_BYTES).contains(&text.len());
    is_text(name) && is_text(password) && !password.starts_with(SecretText::PREFIX)
}

/// Whether a password has the hash. Without one, this takes as long, so that the time does not reveal which names
/// exist.
fn verify(stored: Option<&PasswordHash>, candidate: &Credentials) -> bool {
    let Credentials::Password { password, .. } = candidate else { return false };
    match stored {
        Some(stored) => stored.verify(password),
        None => {
            PasswordHash::verify_nobody(password);
            false
        }
    }
}

/// The defect while too many clients wait for a check of their password.
fn too_busy(error: &RegistryError) -> Defect {
    match error {
        RegistryError::Busy(_) => Defect::Guessing { retry_after_s: 1 },
        _ => Defect::Undecided,
    }
}

fn named(view: &dyn View, name: &str) -> Result<Option<PrincipalEntry>, ViewError> {
    let Some(id) = access::principal_id(view, name)? else { return Ok(None) };
    Ok(access::principal(view, id)?.map(|row| (id, row)))
}

/// The id and the epoch of a user, for [`PasswordCheck::user`].
fn version(user: Option<&PrincipalEntry>) -> Option<(PrincipalId, u64)> {
    user.map(|(id, row)| (*id, row.epoch))
}
