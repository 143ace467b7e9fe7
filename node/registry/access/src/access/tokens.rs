//! Issues access tokens and sign-in tokens.
//!
//! A token says who its owner is, and for which repositories it was issued. Roles are looked up at every request, so a
//! token that lists more or less than its owner may do today permits nothing wrong.

use super::cache::AccessRows;
use super::caller::IssuedToken;
use super::keys::TokenKeys;
use portolan_auth::{
    AccessDenied, Defect, Identity, PrincipalRef, Proof, ReceivedToken, Scope, ScopeActions, ScopeTarget, SignInOrigin,
    TokenClaims,
};
use portolan_meta::access::session_epoch;
use portolan_meta::id::PrincipalId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessMode, PrincipalKind, PrincipalRow, Role};
use portolan_meta::view::ViewError;
use portolan_registry_base::error::RegistryError;
use std::sync::Arc;
use ulid::Ulid;

/// Time before the end of an access token at which clients ask for a new one, in seconds.
const RENEWED_BEFORE_S: u64 = 60;
/// Shortest time that a response may name. Some clients take a shorter one for an error.
const MIN_EXPIRY_S: u64 = 60;
/// Lifetime of a sign-in token, in seconds.
const SIGN_IN_S: u64 = 30 * 24 * 60 * 60;
/// Lifetime of the sign-in token of a robot that has shown an identity token: longer than any job.
const JOB_SIGN_IN_S: u64 = 12 * 60 * 60;

/// The principal that a token names.
#[derive(Clone, Copy)]
struct TokenOwner<'a> {
    id: PrincipalId,
    name: &'a str,
    epoch: u64,
    proof: &'a Proof,
    /// See [`TokenClaims::session`].
    session: Option<u64>,
    /// See [`TokenClaims::login`].
    login: Option<&'a str>,
}

pub(crate) struct TokenIssuer {
    rows: Arc<AccessRows>,
    pub(crate) keys: TokenKeys,
    cluster_id: String,
    /// Lifetime of an access token, in seconds.
    token_s: u64,
}

impl TokenIssuer {
    pub(crate) fn new(rows: &Arc<AccessRows>, keys: TokenKeys, cluster_id: String, token_ms: u64) -> Self {
        Self { rows: Arc::clone(rows), keys, cluster_id, token_s: token_ms / 1_000 }
    }

    /// Issues an access token for the permitted part of `asked`. `wants_sign_in`: whether the client wants to store a
    /// sign-in token instead of its password.
    pub(crate) async fn issue(
        &self,
        mode: AccessMode,
        identity: &Identity,
        asked: Vec<Scope>,
        wants_sign_in: bool,
    ) -> Result<IssuedToken, RegistryError> {
        let principal = principal(identity);
        let scopes = match (mode, &principal) {
            (AccessMode::Open | AccessMode::Rehearse, _) => asked,
            (AccessMode::Enforce, Ok(Some(principal))) => self.permitted_to(principal, &asked).await?,
            (AccessMode::Enforce, Ok(None)) => self.permitted(self.rows.anyone(), &asked)?,
            (AccessMode::Enforce, Err(denied)) => {
                // Common clients send an old secret with every request, also for public images.
                if !self.is_public(&asked)? {
                    return Err(denied.clone().into());
                }
                asked
            }
        };
        let expires_in = self.token_s.saturating_sub(RENEWED_BEFORE_S).max(MIN_EXPIRY_S);
        let Some(principal) = principal.unwrap_or_default() else {
            let nobody = TokenOwner {
                id: PrincipalId::ANYONE,
                name: "",
                epoch: 0,
                proof: &Proof::None,
                session: None,
                login: None,
            };
            let token = self.sign(nobody, Some(scopes.clone()), self.token_s).await?;
            return Ok(IssuedToken { token, scopes, expires_in, refresh_token: None });
        };
        let PrincipalRef { id, name, epoch, .. } = principal;
        // A sign-out also revokes the access tokens that somebody has obtained with the cookie or the login.
        let shown = self.sign_in_claims(identity);
        let session = shown.as_ref().and_then(|claims| claims.session);
        let login = shown.as_ref().map(TokenClaims::login_id);
        let owner = TokenOwner { id: *id, name, epoch: *epoch, proof: &identity.proof, session, login };
        let token = self.sign(owner, Some(scopes.clone()), self.token_s).await?;
        let refresh_token = match &principal.origin {
            _ if !wants_sign_in => None,
            // A new one would extend the sign-in for ever.
            SignInOrigin::Token(token) => Some(token.to_string()),
            SignInOrigin::Person => {
                let is_job = principal.kind == PrincipalKind::Robot;
                Some(self.sign(owner, None, if is_job { JOB_SIGN_IN_S } else { SIGN_IN_S }).await?)
            }
            // Clients would store it instead of the secret, which also works where they copy their configuration to.
            SignInOrigin::Machine => None,
        };
        Ok(IssuedToken { token, scopes, expires_in, refresh_token })
    }

    /// Issues a sign-in token for a person that a provider has identified.
    pub(crate) async fn sign_in(
        &self,
        (id, person): (PrincipalId, &PrincipalRow),
        provider: &str,
    ) -> Result<String, RegistryError> {
        let proof = Proof::Provider(provider.to_owned());
        let owner =
            TokenOwner { id, name: &person.name, epoch: person.epoch, proof: &proof, session: None, login: None };
        self.sign(owner, None, SIGN_IN_S).await
    }

    /// Issues the token of a session in the console.
    pub(crate) async fn session(&self, identity: &Identity) -> Result<String, RegistryError> {
        let Some(PrincipalRef { id, name, kind, epoch, .. }) = principal(identity)? else {
            return Err(AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) }.into());
        };

        let session = Some(self.rows.read(|view| session_epoch(view, *id))?);
        let shown = self.sign_in_claims(identity);
        let login = shown.as_ref().map(TokenClaims::login_id);
        let owner = TokenOwner { id: *id, name, epoch: *epoch, proof: &identity.proof, session, login };
        let is_job = *kind == PrincipalKind::Robot && matches!(identity.proof, Proof::Provider(_));
        self.sign(owner, None, if is_job { JOB_SIGN_IN_S } else { SIGN_IN_S }).await
    }

    /// The epoch of the session that a token belongs to. This does not verify the token.
    pub(crate) fn session_epoch_of(&self, token: &str) -> Option<u64> {
        ReceivedToken::parse(token, &self.cluster_id)?.claims.session
    }

    /// The content of the sign-in token that a client has shown; `None` for other credentials.
    pub(crate) fn sign_in_claims(&self, identity: &Identity) -> Option<TokenClaims> {
        let SignInOrigin::Token(token) = &identity.principal()?.origin else { return None };
        Some(ReceivedToken::parse(token, &self.cluster_id)?.claims)
    }

    /// Whether everybody may pull what a client asks for.
    fn is_public(&self, asked: &[Scope]) -> Result<bool, ViewError> {
        let is_of_repository = |scope: &Scope| matches!(scope.target, ScopeTarget::Repository(_));
        let is_about_images = !asked.is_empty() && asked.iter().all(is_of_repository);
        Ok(is_about_images && self.permitted(self.rows.anyone(), asked)? == asked)
    }

    /// The part of `asked` that a principal may do. Confirms with the leader that the rest is not permitted: some
    /// clients never ask for another token before this one expires.
    async fn permitted_to(&self, principal: &PrincipalRef, asked: &[Scope]) -> Result<Vec<Scope>, RegistryError> {
        let permitted = self.permitted(&principal.subjects, asked)?;
        if permitted == asked || self.rows.confirm().await.is_err() {
            return Ok(permitted);
        }
        Ok(self.permitted(&self.rows.subjects(principal)?, asked)?)
    }

    fn permitted(&self, subjects: &Arc<[PrincipalId]>, asked: &[Scope]) -> Result<Vec<Scope>, ViewError> {
        let mut permitted = Vec::with_capacity(asked.len());
        for scope in asked {
            let ScopeTarget::Repository(repo) = &scope.target else {
                // Everybody may list the repositories that they may read.
                permitted.push(scope.clone());
                continue;
            };
            let target = RepoPrefix::from(repo);
            let may = |is_asked, needed| -> Result<bool, ViewError> {
                Ok(is_asked && self.rows.find(subjects, &target, needed)?.is_some())
            };
            let ScopeActions { pull, push, delete } = scope.actions;
            let actions = ScopeActions {
                pull: may(pull, Role::Reader)?,
                push: may(push, Role::Writer)?,
                delete: may(delete, Role::Maintainer)?,
            };
            if actions != ScopeActions::default() {
                permitted.push(Scope { actions, ..scope.clone() });
            }
        }
        Ok(permitted)
    }

    /// Signs a token. Without scopes it is a sign-in token.
    async fn sign(
        &self,
        owner: TokenOwner<'_>,
        access: Option<Vec<Scope>>,
        lifetime_s: u64,
    ) -> Result<String, RegistryError> {
        let key = self.keys.signing().await?;
        let iat = self.rows.now_ms() / 1_000;
        Ok(key.sign(&TokenClaims {
            iss: self.cluster_id.clone(),
            aud: "portolan".to_owned(),
            sub: owner.name.to_owned(),
            exp: iat.saturating_add(lifetime_s),
            iat,
            jti: Ulid::generate().to_string(),
            access,
            id: owner.id,
            epoch: owner.epoch,
            proof: owner.proof.to_string(),
            session: owner.session,
            login: owner.login.map(str::to_owned),
        }))
    }
}

/// The principal that a token is for; `None` for a client without credentials. An access token is no proof for another
/// one, which would outlive it.
fn principal(identity: &Identity) -> Result<Option<&PrincipalRef>, AccessDenied> {
    match (&identity.defect, identity.principal()) {
        (Some(Defect::Undecided), _) => Err(AccessDenied::Undecided),
        (Some(Defect::Guessing { retry_after_s }), _) => Err(AccessDenied::Guessing { retry_after_s: *retry_after_s }),
        (
            Some(
                defect @ (Defect::Wrong
                | Defect::Ended { .. }
                | Defect::Disabled
                | Defect::Lapsed
                | Defect::NoPassword
                | Defect::WrongNetwork { .. }
                | Defect::WrongClaims { .. }),
            ),
            _,
        ) => Err(AccessDenied::SignIn { scope: None, defect: Some(defect.clone()) }),
        (Some(Defect::InvalidToken | Defect::ExpiredToken), _) => Err(AccessDenied::InvalidToken { scope: None }),
        (None, Some(_)) if identity.scopes.is_some() => Err(AccessDenied::InvalidToken { scope: None }),
        (None, principal) => Ok(principal),
    }
}
