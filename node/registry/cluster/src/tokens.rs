//! Join tokens, with which an operator admits new nodes.
//!
//! The node that creates a token generates its secret. The secret is in the response only: the state has its hash, and
//! no log has either.
//!
//! - `report`: requests and responses.

mod report;

use crate::members::member_name;
use portolan_consensus::{Consensus, ConsensusStatus};
use portolan_meta::command::{Command, JoinCommand};
use portolan_meta::id::NodeId;
use portolan_meta::level::{JOIN_TOKENS, level};
use portolan_meta::membership;
use portolan_meta::outcome::{JoinRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{MemberRow, NodeRole, NodeState, TokenRow};
use portolan_meta::trust::trust;
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{MemberChangeError, RegistryError, TokenRequestError};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateReader, StateServices, StateWriter, refused};
use portolan_trust::{JoinToken, KeyFingerprint, TokenId, TokenSecret};
use portolan_units::time::rfc3339;
pub use report::{CreatedToken, TokenReport, TokenRequest, TokensReport};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of addresses in a token.
const SEEDS: usize = 3;

/// Creates, lists and removes join tokens, through any node.
pub struct JoinTokens {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    writer: StateWriter,
    join_options: String,
}

impl JoinTokens {
    pub fn new(layers: &LowerLayers, state: &StateServices, join_options: String) -> Self {
        let StateServices { reader, writer, .. } = state;
        Self {
            consensus: Arc::clone(&layers.consensus),
            reader: Arc::clone(reader),
            writer: writer.clone(),
            join_options,
        }
    }

    /// The tokens that have not ended, as this node knows them.
    ///
    /// # Errors
    /// `View`.
    pub fn list(&self) -> Result<TokensReport, RegistryError> {
        let now_ms = self.consensus.time().at_ms;
        let tokens = self.reader.local().read(|view| {
            let members = membership::members(view)?;
            let tokens = membership::tokens(view)?.into_iter().filter(|(_, row)| row.ends_ms > now_ms);
            Ok::<_, ViewError>(tokens.map(|(id, row)| report(id, row, &members)).collect::<Vec<_>>())
        })?;
        Ok(TokensReport { tokens })
    }

    /// One token, by its id.
    ///
    /// # Errors
    /// `Tokens` if there is no such token; `View`.
    pub fn show(&self, id: &str) -> Result<TokenReport, RegistryError> {
        let canonical = canonical(id);
        let report = self.list()?.tokens.into_iter().find(|token| token.id == canonical);
        Ok(report.ok_or_else(|| TokenRequestError::Unknown(id.to_owned()))?)
    }

    /// Creates a token for the identity `by`.
    ///
    /// # Errors
    /// `Tokens`, `Members`, `NotConfirmed`, `NoQuorum`.
    pub async fn create(&self, wanted: &TokenRequest, by: &str) -> Result<CreatedToken, RegistryError> {
        wanted.check()?;
        let state = self.reader.linearizable().await?;
        let (authority, members, replaced) = state.read(|view| {
            if level(view)? < JOIN_TOKENS {
                return Err(MemberChangeError::UpgradeFirst.into());
            }
            // During a rotation, the chains of all nodes contain the previous CA.
            let authority = trust(view)?.and_then(|row| row.authority).ok_or(TokenRequestError::NoAuthority)?;
            let members = membership::members(view)?;
            let replaced = wanted.replaces.as_deref().map(|name| replaceable(view, &members, name, wanted.live));
            Ok::<_, RegistryError>((KeyFingerprint(authority.key), members, replaced.transpose()?))
        })?;
        let secret = TokenSecret::generate();
        let row = new_row(wanted, replaced, &secret, self.consensus.time().at_ms, by);
        let (id, region) = (TokenId::generate(), row.region.clone());
        let command = JoinCommand::CreateToken { id: id.to_string(), row };
        match self.writer.propose(Command::Join(command)).await? {
            Outcome::Done => tracing::info!(token = %id, by, "an operator has created a join token"),
            Outcome::Refused(Refusal::TooMany { limit, .. }) => return Err(TokenRequestError::TooMany { limit }.into()),
            Outcome::Refused(refusal) => return Err(refused(refusal)),
            _ => return Err(RegistryError::Outcome("CreateToken")),
        }
        let seeds = seeds(&members, &self.consensus.status());
        let join_token = JoinToken { authority, id, secret, seeds, region }.to_string();
        Ok(CreatedToken { join_token, join_options: self.join_options.clone(), token: self.show(&id.to_string())? })
    }

    /// Removes a token, and returns it. The nodes that it has admitted stay.
    ///
    /// # Errors
    /// `Tokens` if there is no such token; `NotConfirmed`, `NoQuorum`.
    pub async fn remove(&self, id: &str, by: &str) -> Result<TokenReport, RegistryError> {
        // This node may lack the newest tokens.
        self.reader.linearizable().await?;
        let token = self.show(id)?;
        let command = JoinCommand::RemoveToken { id: token.id.clone() };
        match self.writer.propose(Command::Join(command)).await? {
            Outcome::Done => {
                tracing::info!(token = token.id, by, "an operator has removed a join token");
                Ok(token)
            }
            Outcome::Refused(Refusal::Join(JoinRefusal::UnknownToken(id))) => {
                Err(TokenRequestError::Unknown(id).into())
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("RemoveToken")),
        }
    }
}

/// The id as the state has it: operators may type it in upper case, or with letters that look like digits.
fn canonical(id: &str) -> String {
    id.parse::<TokenId>().map_or_else(|_| id.to_owned(), |id| id.to_string())
}

fn report(id: String, row: TokenRow, members: &[(NodeId, MemberRow)]) -> TokenReport {
    TokenReport {
        id,
        region: row.region,
        role: row.role.into(),
        names: row.names,
        replaces: row.replaces.map(|id| member_name(members, id)),
        live: row.live,
        uses_left: row.uses_left,
        created_by: row.created_by,
        created_at: rfc3339(row.created_ms),
        ends_at: rfc3339(row.ends_ms),
    }
}

/// Finds the member that a new node will replace. A member that answers can only be replaced with `live`.
fn replaceable(
    view: &dyn View,
    members: &[(NodeId, MemberRow)],
    name: &str,
    live: bool,
) -> Result<(NodeId, MemberRow), RegistryError> {
    let Some((id, row)) = members.iter().find(|(_, row)| row.name == name) else {
        let known = members.iter().map(|(_, row)| row.name.clone()).collect();
        return Err(MemberChangeError::Unknown { node: name.to_owned(), known }.into());
    };
    let state = query::node(view, *id)?.map(|node| node.state);
    if !live && matches!(state, Some(NodeState::Up | NodeState::Draining)) {
        return Err(TokenRequestError::ReplacedNodeAnswers(name.to_owned()).into());
    }
    Ok((*id, row.clone()))
}

/// The row of a new token. A replacement is like the replaced member, unless the request says otherwise.
fn new_row(
    wanted: &TokenRequest,
    replaced: Option<(NodeId, MemberRow)>,
    secret: &TokenSecret,
    now_ms: u64,
    by: &str,
) -> TokenRow {
    let (replaces, like) = replaced.unzip();
    TokenRow {
        secret_hash: secret.hash(),
        region: wanted.region.clone().or_else(|| like.as_ref().map(|row| row.region.clone())),
        role: wanted.role.or(like.as_ref().map(|row| row.role)).unwrap_or(NodeRole::Full),
        names: wanted.names.clone().or(like.map(|row| row.name)),
        replaces,
        live: wanted.live,
        uses_left: wanted.uses(),
        ends_ms: now_ms.saturating_add(wanted.ttl_ms()),
        created_ms: now_ms,
        created_by: by.to_owned(),
    }
}

/// Addresses of members that answer, this node first, and then from as many regions as possible.
fn seeds(members: &[(NodeId, MemberRow)], status: &ConsensusStatus) -> Vec<String> {
    let own = members.iter().filter(|(id, _)| *id == status.node);
    let others =
        members.iter().filter(|(id, row)| *id != status.node && !row.intent.is_removal() && status.answers(*id));
    let mut regions = BTreeSet::new();
    let mut seeds: Vec<(bool, &MemberRow)> =
        own.chain(others).map(|(_, row)| (!regions.insert(&row.region), row)).collect();
    seeds.sort_by_key(|(is_region_known, _)| *is_region_known);
    seeds.into_iter().take(SEEDS).map(|(_, row)| row.peer.clone()).collect()
}
