//! The CA of the cluster, which signs the certificates of its nodes: reports, and the requests of operators to replace
//! it. The nodes follow the committed phases; `portolan` has their part.
//!
//! - `report`: responses.
//! - `progress`: the members that have not finished the current phase.
//! - `clients`: the clients that a replacement cuts off.
//! - `offer`: brings the key of an operator's CA to the voters.

mod clients;
mod offer;
mod progress;
mod report;

use clients::{
    OF_INTERMEDIATE, REPLACED_KEY, cut_off_by_import, cut_off_by_successor, has_replaced, of_stolen_authority,
};
use offer::AuthorityKeyOffers;
use portolan_consensus::{Consensus, ConsensusStatus};
use portolan_meta::command::{AuthorityCommand, Command};
use portolan_meta::id::NodeId;
use portolan_meta::level::{IMPORTED_AUTHORITIES, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::row::{AuthorityRow, TrustPhase, TrustRow};
use portolan_meta::trust::trust;
use portolan_meta::view::{View, ViewError};
use portolan_peer::QuestionHandlers;
use portolan_registry_base::error::{RegistryError, TrustChangeError};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateReader, StateServices, StateWriter, refused};
use portolan_trust::{Authority, KeyFingerprint, TrustError, TrustFolder};
use portolan_units::time::rfc3339;
pub use progress::trust_blockers;
pub use report::{AuthorityReport, AuthorityRequest, TrustBlocker, TrustReport, TrustStage};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::spawn_blocking;

/// Reports about the CA of the cluster and changes of it, through any node.
pub struct TrustAdmin {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    writer: StateWriter,
    offers: Arc<AuthorityKeyOffers>,
}

/// What follows for the CA if the machine of a removed node cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TheftEffect {
    /// The node may have the key of the CA, so the cluster needs a new one.
    Rotation,
    /// The removal suffices.
    Nothing,
    /// An operator has created the certificates.
    Manual,
}

impl TheftEffect {
    /// The effect, for the operator who removes the node.
    pub(crate) fn describe(self, node: &str) -> String {
        match self {
            Self::Rotation => format!(
                "{node} may have the key of the cluster's CA, so the cluster gets a new CA as soon as {node} has left; \
                 `portolan cluster trust status` shows the progress"
            ),
            Self::Nothing => format!("{node} did not have the key of the cluster's CA, so its removal suffices"),
            Self::Manual => format!(
                "the certificate of {node} was made by hand and remains valid; run `portolan cluster trust adopt`, or \
                 replace the CA in peer.ca of every node"
            ),
        }
    }
}

impl TrustAdmin {
    pub fn new(layers: &LowerLayers, state: &StateServices, data_dir: &Path) -> Arc<Self> {
        let folder = TrustFolder::new(data_dir);
        Arc::new(Self {
            consensus: Arc::clone(&layers.consensus),
            reader: Arc::clone(&state.reader),
            writer: state.writer.clone(),
            offers: Arc::new(AuthorityKeyOffers { peers: Arc::clone(&layers.peers), folder }),
        })
    }

    /// Adds the questions of other nodes.
    pub fn answer(&self, handlers: &mut QuestionHandlers) {
        self.offers.answer(handlers);
    }

    /// The CA and the progress of its replacement, as this node knows them.
    ///
    /// # Errors
    /// `View`.
    pub fn report(&self) -> Result<TrustReport, RegistryError> {
        let status = self.consensus.status();
        Ok(self.reader.local().read(|view| trust_report(view, &status))?)
    }

    /// Replaces the CA by a new one, for the identity `by`. Returns once the request is committed. Has no effect while
    /// the CA is being replaced. `is_forced`: the operator accepts that clients are cut off.
    ///
    /// # Errors
    /// `Trust`, `NotConfirmed`, `NoQuorum`.
    pub async fn rotate(&self, is_forced: bool, by: &str) -> Result<TrustReport, RegistryError> {
        let current = self.settled_authority().await?;
        let loss = current.and_then(|current| cut_off_by_successor(&current, &self.consensus.status(), self.now()));
        if !is_forced {
            check_loss(loss.as_deref(), &self.server_names().await?)?;
        }

        let command = AuthorityCommand::Request { adopts: false, without: None, by: by.to_owned() };
        Ok(TrustReport { warnings: Vec::from_iter(loss), ..self.change(command, by).await? })
    }

    /// Replaces the CA by one of the operator. Otherwise like [`Self::rotate`].
    ///
    /// # Errors
    /// `Trust`, `NotConfirmed`, `NoQuorum`; the upgrade is not finished.
    pub async fn import(
        &self,
        wanted: &AuthorityRequest,
        is_forced: bool,
        by: &str,
    ) -> Result<TrustReport, RegistryError> {
        if self.reader.linearizable().await?.read(level)? < IMPORTED_AUTHORITIES {
            return Err(TrustChangeError::UpgradeFirst.into());
        }

        let unusable = |error: TrustError| TrustChangeError::Unusable(error.to_string());
        let given = Authority::of_operator(&wanted.certificates, &wanted.key).map_err(unusable)?;
        let server_names = self.server_names().await?;
        given.check_issuance(&server_names, self.now()).map_err(unusable)?;
        let authority = AuthorityRow {
            key: given.fingerprint().0,
            certificate: given.certificate().to_owned(),
            chain: given.chain().to_owned(),
        };

        // The key of a CA that the state refuses must not stay on the voters.
        let command = AuthorityCommand::Import { authority: authority.clone(), by: by.to_owned() };
        let rehearsal = self.writer.propose_or_rehearse(Command::Authority(Box::new(command.clone())), true).await?;
        if let Outcome::Refused(Refusal::Rotation(refusal)) = rehearsal {
            return Err(TrustChangeError::Refused(refusal).into());
        }

        let current = self.settled_authority().await?;
        if !is_forced && current.as_ref().is_some_and(|current| has_replaced(current, &authority)) {
            return Err(TrustChangeError::Unusable(REPLACED_KEY.to_owned()).into());
        }

        let loss = current.as_ref().and_then(|current| cut_off_by_import(current, &authority));
        if !is_forced {
            check_loss(loss.as_deref(), &server_names)?;
        }

        let has_new_key = current.is_some_and(|current| current.key != authority.key);
        let warning = loss.or_else(|| has_new_key.then(|| OF_INTERMEDIATE.to_owned()));

        self.offers.send(&self.consensus.status(), given.key()).await?;
        Ok(TrustReport { warnings: Vec::from_iter(warning), ..self.change(command, by).await? })
    }

    /// What the operator has to do about the clients and the stolen CA, if a theft replaces it.
    pub(crate) fn warnings_after_theft(&self) -> Result<Vec<String>, RegistryError> {
        let Some(stolen) = self.reader.local().read(trust)?.and_then(|row| row.authority) else {
            return Ok(Vec::new());
        };
        let loss = cut_off_by_successor(&stolen, &self.consensus.status(), self.now());
        Ok(loss.into_iter().chain(of_stolen_authority(&stolen)).collect())
    }

    /// The CA of the cluster; `None` while it is being replaced, or if there is none.
    async fn settled_authority(&self) -> Result<Option<AuthorityRow>, RegistryError> {
        let row = self.reader.linearizable().await?.read(trust)?;
        Ok(row.filter(|row| row.phase == TrustPhase::Settled && row.request.is_none()).and_then(|row| row.authority))
    }

    /// The names for which the CA issues this node a certificate for clients.
    async fn server_names(&self) -> Result<Vec<String>, TrustChangeError> {
        let folder = self.offers.folder.clone();
        let names = spawn_blocking(move || folder.load_server_names().map_err(|error| error.to_string())).await;
        names.unwrap_or_else(|error| Err(error.to_string())).map_err(TrustChangeError::UnknownClients)
    }

    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.reader.wall_ms())
    }

    /// Gives a cluster its own CA, whose certificates replace those of an operator. Otherwise like [`Self::rotate`].
    ///
    /// # Errors
    /// `Trust`, `NoQuorum`.
    pub async fn adopt(&self, by: &str) -> Result<TrustReport, RegistryError> {
        self.change(AuthorityCommand::Request { adopts: true, without: None, by: by.to_owned() }, by).await
    }

    /// Cancels the replacement of the CA. The nodes return to the previous certificates.
    ///
    /// # Errors
    /// `Trust` if there is nothing to cancel, or if it is too late; `NoQuorum`.
    pub async fn cancel(&self, by: &str) -> Result<TrustReport, RegistryError> {
        self.change(AuthorityCommand::Cancel { by: by.to_owned() }, by).await
    }

    /// What follows from the theft of a member's machine. If the node has not reported its keys, it counts as one that
    /// has the key of the CA.
    pub(crate) fn effect_of_theft(&self, node: NodeId) -> Result<TheftEffect, RegistryError> {
        // The node may also have the key of the first CA of the cluster, which is about to replace the certificates of
        // an operator.
        let has_authority = |row: TrustRow| {
            let is_adopting = matches!(row.phase, TrustPhase::Distributing | TrustPhase::Issuing);
            row.authority.is_some() || row.request.is_some() || is_adopting
        };
        if !self.reader.local().read(trust)?.is_some_and(has_authority) {
            return Ok(TheftEffect::Manual);
        }
        let status = self.consensus.status();
        let reported = status.nodes.get(&node).and_then(|progress| progress.trust.as_ref());
        let may_have_key = status.voters.contains(&node) || reported.is_none_or(|trust| !trust.signers.is_empty());
        Ok(if may_have_key { TheftEffect::Rotation } else { TheftEffect::Nothing })
    }

    /// Replaces the CA once a member has left the cluster.
    pub(crate) async fn rotate_without(&self, node: NodeId, by: &str) -> Result<(), RegistryError> {
        let adopts = self.reader.local().read(trust)?.is_none_or(|row| row.authority.is_none());
        let command = AuthorityCommand::Request { adopts, without: Some(node), by: by.to_owned() };
        self.change(command, by).await.map(drop)
    }

    async fn change(&self, command: AuthorityCommand, by: &str) -> Result<TrustReport, RegistryError> {
        let command = Command::Authority(Box::new(command));
        let name = command.name();
        match self.writer.propose(command).await? {
            Outcome::Done => {
                tracing::info!(command = name, by, "an operator has requested a change of the cluster's CA");
                self.report()
            }
            Outcome::Refused(Refusal::Rotation(refusal)) => Err(TrustChangeError::Refused(refusal).into()),
            Outcome::Refused(Refusal::LevelTooLow { .. }) => Err(TrustChangeError::UpgradeFirst.into()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome(name)),
        }
    }
}

/// Refuses to cut off clients. A node without `server_names` serves them with plain HTTP or with a certificate of the
/// operator. They do not depend on the CA then, and the warning suffices.
fn check_loss(loss: Option<&str>, server_names: &[String]) -> Result<(), TrustChangeError> {
    match loss {
        Some(loss) if !server_names.is_empty() => Err(TrustChangeError::CutsOffClients(loss.to_owned())),
        _ => Ok(()),
    }
}

/// The CA and the progress of its replacement, as a node with this status knows them.
pub(crate) fn trust_report(view: &dyn View, status: &ConsensusStatus) -> Result<TrustReport, ViewError> {
    let Some(row) = trust(view)? else { return Ok(TrustReport::manual()) };
    let stage = match row.phase {
        TrustPhase::Settled if row.request.is_some() => TrustStage::Requested,
        TrustPhase::Settled => TrustStage::Settled,
        TrustPhase::Distributing => TrustStage::Distributing,
        TrustPhase::Issuing => TrustStage::Issuing,
        TrustPhase::Reverting => TrustStage::Reverting,
        TrustPhase::Retiring => TrustStage::Retiring,
    };
    let authorities = row.authorities().map(|authority| AuthorityReport {
        key: KeyFingerprint(authority.key).to_string(),
        certificate: authority.certificate.clone(),
    });
    let has_changed = !row.changed_by.is_empty();
    Ok(TrustReport {
        stage: stage.into(),
        waiting_for: trust_blockers(view, &row, status)?,
        authorities: authorities.collect(),
        changed_by: has_changed.then(|| row.changed_by.clone()),
        changed_at: has_changed.then(|| rfc3339(row.changed_ms)),
        warnings: Vec::new(),
    })
}
