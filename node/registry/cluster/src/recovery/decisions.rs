//! Repeats the protective decisions that a recovery or a restore has undone. See [`portolan_meta::decisions`].

use super::writer::RecoveryWriter;
use data_encoding::BASE64;
use portolan_meta::codec::{decode, encode};
use portolan_meta::command::RecoveryCommand;
use portolan_meta::decisions::{LostDecision, Remedy, lacking, lacks, undone};
use portolan_meta::family::Family;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{Decision, DecisionRow};
use portolan_oci::Reference;
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{LongReads, StateReader};
use portolan_registry_deletion::gc::{GarbageCollection, PurgeRequest, TrashTarget};
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of undone decisions in one report.
const MAX_UNDONE: usize = 10_000;
/// Time after which a request begins no further undone decision.
const REPEAT_FOR: Duration = Duration::from_secs(60);

/// Decisions to repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("example" = { "records": [] }))]
pub struct DecisionsRequest {
    /// Decisions in base64, as `portolan cluster recover --compare` reads them from a data folder. Empty: those that a
    /// restore has undone.
    pub records: Vec<String>,
}

impl DecisionsRequest {
    /// Encodes a decision for [`Self::records`].
    #[must_use]
    pub fn record(row: &DecisionRow) -> String {
        BASE64.encode(&encode(row))
    }
}

/// Protective decisions that the cluster lacks, or has just repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Decisions")]
pub struct DecisionsReport {
    /// The decisions.
    pub decisions: Vec<DecisionReport>,
    /// Whether the cluster may lack further ones.
    pub more: bool,
}

/// A decision that takes access away, removes bytes permanently, or restricts deletion or placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProtectiveDecision")]
pub struct DecisionReport {
    /// The decision, such as `revoke secret 1 of ci`.
    pub text: String,
    /// Time at which it was made.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// Whether it is in effect again.
    pub repeated: bool,
    /// What remains to be done, or why it was not repeated.
    pub problem: Option<String>,
}

impl From<&LostDecision> for DecisionReport {
    fn from(lost: &LostDecision) -> Self {
        let problem = match &lost.remedy {
            Remedy::Manual(command) => Some(format!("if it still applies, run `{command}`")),
            _ => None,
        };
        Self { text: lost.text.clone(), at: rfc3339(lost.row.at_ms), repeated: false, problem }
    }
}

/// Lists, repeats and dismisses lost decisions.
pub struct DecisionAdmin {
    pub reader: Arc<StateReader>,
    pub long_reads: Arc<LongReads>,
    pub(super) writer: RecoveryWriter,
}

impl DecisionAdmin {
    /// Lists the decisions that a restore has undone.
    ///
    /// # Errors
    /// `NoQuorum`, `Busy`, `View`.
    pub async fn undone(&self) -> Result<DecisionsReport, RegistryError> {
        let (rows, state) = (self.undone_rows().await?, self.reader.local());
        let more = rows.len() >= MAX_UNDONE;
        let lost = self.long_reads.run(move || state.read(|view| lacking(view, &rows))).await??;
        Ok(DecisionsReport { decisions: lost.iter().map(DecisionReport::from).collect(), more })
    }

    async fn undone_rows(&self) -> Result<Vec<DecisionRow>, RegistryError> {
        let state = self.reader.linearizable().await?;
        Ok(self.long_reads.run(move || state.read(|view| undone(view, MAX_UNDONE))).await??)
    }

    /// Repeats those of the decisions that the cluster lacks. One that is refused does not stop the others.
    ///
    /// # Errors
    /// `Deletion` (a record is invalid), `Recovery` (the upgrade is not finished), `NoQuorum`, `Busy`, `View`.
    pub async fn repeat(
        &self,
        request: &DecisionsRequest,
        gc: &GarbageCollection,
        by: &str,
    ) -> Result<DecisionsReport, RegistryError> {
        let parse = |record: &String| decode(Family::Sys, &[], &BASE64.decode(record.as_bytes()).ok()?).ok();
        let reason = "give records as `portolan cluster recover --compare` sends them".to_owned();
        let given: Option<Vec<DecisionRow>> = request.records.iter().map(parse).collect();
        let given = given.ok_or(DeletionError::Invalid { what: "records", reason })?;
        let (is_undone, began) = (given.is_empty(), Instant::now());
        let mut rows = if is_undone { self.undone_rows().await? } else { given };
        rows.sort_by_key(|row| repeat_order(&row.decision));
        let mut report = DecisionsReport { decisions: Vec::new(), more: rows.len() >= MAX_UNDONE };
        for row in rows {
            if is_undone && began.elapsed() > REPEAT_FOR {
                report.more = true;
                break;
            }
            match self.reader.linearizable().await?.read(|view| lacks(view, &row))? {
                Some(lost) => report.decisions.push(self.repeat_one(lost, gc, by).await),
                // This removes it from the undone ones.
                None if is_undone => drop(self.writer.propose(RecoveryCommand::RepeatDecision(Box::new(row))).await?),
                None => {}
            }
        }
        Ok(report)
    }

    async fn repeat_one(&self, lost: LostDecision, gc: &GarbageCollection, by: &str) -> DecisionReport {
        let report = DecisionReport::from(&lost);
        let result = match lost.remedy {
            Remedy::Manual(_) => return report,
            Remedy::Purge { repo, place, holds } => {
                let image = ImageRef { repo, reference: Reference::Digest(place.digest) };
                let request = PurgeRequest { reason: format!("repeats the purge of {}", report.at), dry_run: false };
                let purging = async {
                    for name in holds {
                        self.writer.release(&image.repo, place.digest, name).await?;
                    }
                    match lost.row.decision {
                        Decision::Purge { frees_space: true, .. } => gc.free(&image, by).await,
                        _ => gc.purge(&TrashTarget::Image(image), &request, by).await,
                    }
                };
                let note = "a node may still have a part; `portolan gc status` lists it";
                purging.await.map(|purge| (!purge.done).then(|| note.to_owned()))
            }
            _ => self.writer.propose(RecoveryCommand::RepeatDecision(Box::new(lost.row))).await.map(|_| None),
        };
        tracing::info!(by, decision = report.text, repeated = result.is_ok(), "an operator repeats a lost decision");
        DecisionReport {
            repeated: result.is_ok(),
            problem: result.unwrap_or_else(|error| Some(error.to_string())),
            ..report
        }
    }

    /// Forgets the decisions that a restore has undone, and returns them.
    ///
    /// # Errors
    /// `Recovery` (the upgrade is not finished), `NoQuorum`, `Busy`, `View`.
    pub async fn dismiss(&self) -> Result<DecisionsReport, RegistryError> {
        let report = self.undone().await?;
        while self.writer.propose(RecoveryCommand::DismissDecisions).await? == Outcome::MoreToDo {}
        Ok(report)
    }
}

/// The order in which decisions are repeated. Purges take long, and a pause would refuse them.
#[must_use]
pub const fn repeat_order(decision: &Decision) -> u8 {
    match decision {
        Decision::Purge { .. } => 1,
        Decision::Pause(_) => 2,
        _ => 0,
    }
}
