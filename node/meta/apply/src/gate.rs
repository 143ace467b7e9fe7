//! Changes of signers, gates and quarantines, and the check of evidence before a tag moves.

use super::level::has_revision;
use super::tx::{ApplyTransaction, refused};
use super::{cache_marks, events, scanned};
use portolan_meta::deletion::attached_tag;
use portolan_meta::events::{EventRow, EventType, QuarantineEvent};
use portolan_meta::family::Family;
use portolan_meta::gate::{
    self, GateChange, GateCommand, GateProof, GateRefusal, GateRequirement, GateRow, QuarantineRow, SignatureEvidence,
    SignerRow, TagEvidence,
};
use portolan_meta::level::{CACHE_GATES, level};
use portolan_meta::limits::{GATES, QUARANTINED_DIGESTS, QUARANTINES_PER_DIGEST, SIGNERS};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, scan, upstream};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_sabotage::Sabotage;

fn conflict(reason: String) -> Result<Outcome, ViewError> {
    refused(Refusal::Gate(GateRefusal::Conflict(reason)))
}

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &GateCommand) -> Result<Outcome, ViewError> {
    let GateCommand { change, expected, by } = command;
    let known = match change {
        GateChange::SetSigner { name, .. } | GateChange::RemoveSigner(name) => {
            gate::signer(tx.view(), name)?.map(|row| row.revision)
        }
        GateChange::SetGate(GateRow { prefix, .. }) | GateChange::RemoveGate(prefix) => {
            gate::gate(tx.view(), prefix)?.map(|row| row.revision)
        }
        GateChange::Quarantine(_) | GateChange::Lift { .. } => None,
    };
    if !has_revision(tx.view(), *expected, known)? {
        return refused(Refusal::Gate(GateRefusal::Changed));
    }
    let (revision, by, at_ms) = (tx.index, by.clone(), tx.now_ms);
    let mut checks_caches = portolan_meta::cache_gate::revision(tx.view())?.is_some();
    match change {
        GateChange::SetSigner { name, trust, root } => {
            if known.is_none() && gate::signers(tx.view())?.len() >= SIGNERS {
                return conflict(format!("the limit of {SIGNERS} signers is reached; remove one first"));
            }
            let row = SignerRow { name: name.clone(), trust: trust.clone(), revision, by, at_ms };
            tx.put(Family::Sys, gate::signer_key(name), &row);
            match root {
                Some(root) => tx.put(Family::Sys, gate::root_key(name), root),
                None => tx.delete(Family::Sys, gate::root_key(name)),
            }
        }
        GateChange::RemoveSigner(name) => {
            tx.delete(Family::Sys, gate::signer_key(name));
            tx.delete(Family::Sys, gate::root_key(name));
        }
        GateChange::SetGate(row) => {
            if known.is_none() && gate::gates(tx.view())?.len() >= GATES {
                return conflict(format!("the limit of {GATES} gates is reached; remove one first"));
            }
            if let Some(prefix) = upstream::migration_under(tx.view(), row)? {
                return conflict(format!(
                    "pulls write tags during the migration of {:?}, so no gate can be enforced there; use --rehearse, \
                     or end the migration first",
                    prefix.as_str()
                ));
            }
            let has_level = level(tx.view())? >= CACHE_GATES;
            let caches = row.caches.clone().filter(|_| has_level);
            checks_caches |= caches.is_some();
            tx.put(Family::Sys, gate::gate_key(&row.prefix), &GateRow { caches, revision, by, at_ms, ..row.clone() });
        }
        GateChange::RemoveGate(prefix) => tx.delete(Family::Sys, gate::gate_key(prefix)),
        GateChange::Quarantine(row) => return quarantine(tx, &QuarantineRow { by, at_ms, ..row.clone() }),
        GateChange::Lift { prefix, image } => {
            if let Some(row) = remove_quarantine(tx, prefix, image)? {
                announce(tx, &QuarantineRow { by, ..row }, true)?;
            }
        }
    }
    if checks_caches {
        cache_marks::revise(tx);
    }
    Ok(Outcome::Revised(revision))
}

fn quarantine(tx: &mut ApplyTransaction<'_>, row: &QuarantineRow) -> Result<Outcome, ViewError> {
    // The repository may no longer have the index, whose platforms must stay covered.
    let earlier = remove_quarantine(tx, &row.prefix, &row.image)?.map(|earlier| earlier.platforms);
    let platforms = earlier.filter(|_| row.platforms.is_empty()).unwrap_or_else(|| row.platforms.clone());
    let of_platform = QuarantineRow { platforms: Vec::new(), ..row.clone() };
    let of_image = QuarantineRow { platforms: platforms.clone(), ..row.clone() };
    for (digest, row) in platforms.iter().map(|digest| (digest, &of_platform)).chain([(&row.image, &of_image)]) {
        if update(tx, digest, |rows| rows.push(row.clone()))? > QUARANTINES_PER_DIGEST {
            return conflict(format!(
                "{digest} has the limit of {QUARANTINES_PER_DIGEST} quarantines; lift some, and use a shorter prefix"
            ));
        }
    }
    if gate::quarantine_count(tx.view())? > QUARANTINED_DIGESTS {
        return conflict(format!("the limit of {QUARANTINED_DIGESTS} quarantined digests is reached; lift some first"));
    }
    announce(tx, row, false)?;
    Ok(Outcome::Revised(tx.index))
}

fn remove_quarantine(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    image: &Digest,
) -> Result<Option<QuarantineRow>, ViewError> {
    let is_meant = |row: &QuarantineRow| row.prefix == *prefix && row.image == *image;
    let Some(found) = gate::quarantines_of(tx.view(), image)?.into_iter().find(is_meant) else { return Ok(None) };
    for digest in found.platforms.iter().chain([image]) {
        update(tx, digest, |rows| rows.retain(|row| !is_meant(row)))?;
    }
    Ok(Some(found))
}

/// Changes the quarantines of a digest, and returns their number.
fn update(
    tx: &mut ApplyTransaction<'_>,
    digest: &Digest,
    change: impl FnOnce(&mut Vec<QuarantineRow>),
) -> Result<usize, ViewError> {
    let mut rows = gate::quarantines_of(tx.view(), digest)?;
    let others = gate::quarantine_count(tx.view())?.saturating_sub(usize::from(!rows.is_empty()));
    change(&mut rows);
    if rows.is_empty() {
        tx.delete(Family::Sys, gate::quarantine_key(digest));
    } else {
        tx.put(Family::Sys, gate::quarantine_key(digest), &rows);
    }
    tx.put(Family::Sys, gate::QUARANTINE_COUNT.to_vec(), &(others + usize::from(!rows.is_empty())));
    Ok(rows.len())
}

fn announce(tx: &mut ApplyTransaction<'_>, row: &QuarantineRow, is_lifted: bool) -> Result<(), ViewError> {
    let mut event = EventRow {
        kind: EventType::QuarantineChanged,
        repo: Some(row.repo.clone()),
        digest: Some(row.image),
        by: Some(row.by.clone()).filter(|by| !by.is_empty()),
        region: query::node(tx.view(), tx.proposer)?.map(|node| node.region),
        quarantine: Some(QuarantineEvent { prefix: row.prefix.clone(), reason: row.reason.clone(), is_lifted }),
        ..EventRow::default()
    };
    events::append(tx, &mut event)
}

/// Returns a refusal unless the tags may point to an active manifest: no quarantine forbids it, and each enforced gate
/// has current evidence. Tags that point there already do not count. Below level 3, there are neither.
pub(super) fn objection(
    view: &dyn View,
    (repo, image): (&RepoName, &Digest),
    tags: &[Tag],
    evidence: &TagEvidence,
) -> Result<Option<Refusal>, ViewError> {
    let mut moved = Vec::new();
    for tag in tags {
        if query::tag(view, repo, tag)?.is_none_or(|row| row.digest != *image) {
            moved.push(tag);
        }
    }
    if moved.is_empty() {
        return Ok(None);
    }
    if let Some(refusal) = gate::quarantine_within(view, repo, image)? {
        return Ok(Some(Refusal::Gate(refusal)));
    }
    // Sabotaged: trusts the check of the proposer.
    if portolan_sabotage::is(Sabotage::TrustEvidence) {
        return Ok(None);
    }
    moved.retain(|tag| attached_tag(tag).is_none() || !evidence.attachments.contains(tag));
    for mut row in gate::gates_of(view, repo)? {
        let selected: Vec<&Tag> = moved.iter().copied().filter(|tag| row.selects(tag)).collect();
        if row.severity.is_some() && scan::are_databases(view, repo, &selected)? {
            row.severity = None;
        }
        if !row.rehearses && !selected.is_empty() && !passes(view, (repo, image), &row, evidence)? {
            return Ok(Some(Refusal::Gate(GateRefusal::Outdated)));
        }
    }
    Ok(None)
}

fn passes(view: &dyn View, image: (&RepoName, &Digest), row: &GateRow, given: &TagEvidence) -> Result<bool, ViewError> {
    let Some(given) = given.gates.iter().find(|gate| gate.revision == row.revision) else { return Ok(false) };
    let signatures = match &given.proof {
        GateProof::Override { .. } => return Ok(true),
        GateProof::Signatures(signatures) if signatures.len() == row.requirements.len() => signatures,
        GateProof::Signatures(_) => return Ok(false),
    };
    if row.severity.is_some() && !scanned::is_current(view, &given.scans)? {
        return Ok(false);
    }
    for (requirement, signature) in row.requirements.iter().zip(signatures) {
        if !has_signer(view, requirement, signature)? || !is_attached(view, image, &signature.manifest)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn has_signer(view: &dyn View, requirement: &GateRequirement, given: &SignatureEvidence) -> Result<bool, ViewError> {
    for name in &requirement.signers {
        if gate::signer(view, name)?.is_some_and(|row| row.revision == given.signer_revision) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A legacy signature is gone with its tag, although its manifest stays active.
pub(super) fn is_attached(
    view: &dyn View,
    (repo, image): (&RepoName, &Digest),
    signature: &Digest,
) -> Result<bool, ViewError> {
    if let Some(tag) = gate::signature_tag(image)
        && query::tag(view, repo, &tag)?.is_some_and(|row| row.digest == *signature)
    {
        return Ok(true);
    }
    if gate::legacy_attestations(view, repo, image)? == Some(*signature) {
        return Ok(true);
    }
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    Ok(query::manifest_row(view, repo.id, signature)?.is_some_and(|row| row.subject == Some(*image)))
}
