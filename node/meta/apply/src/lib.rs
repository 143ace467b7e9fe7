//! The effect of each command on the state. Like `portolan-meta`, which has the data, this crate is pure.
//!
//! Invariants that every apply keeps:
//! - an edge to a blob and a pin imply that the blob is Live, also an edge from a manifest in the trash; an edge to a
//!   manifest implies that the manifest exists or is in the trash;
//! - every child of a manifest has its edge, and every group of children belongs to a manifest or to an incomplete one
//!   with a [`portolan_meta::row::PartialManifestRow`];
//! - a manifest is in the trash exactly if it has a [`portolan_meta::row::TrashRow`], and has no tags then;
//! - a hidden blob has an edge in its repository, and no pin that lasts;
//! - only a manifest that exists or is in the trash has uses, results of scans and holds;
//! - only a manifest that exists or is in the trash is withheld, and none that its cache has served;
//! - a file that must be unlinked has no location;
//! - a tag points to a manifest of its repository, and `tags_by_manifest` mirrors `tags`;
//! - `loc` and `loc_by_store` mirror each other, and a location refers to a file that its node has reported;
//! - the catalog lists a repository exactly while it has a manifest;
//! - from level 2 on, every node is a member, and a removed node can propose nothing;
//! - no two members have the same name, and no two nodes the same id or key, even after a removal;
//! - only a member is in maintenance;
//! - there is a next CA exactly while the nodes accept or use two of them;
//! - a name, an external id and a secret belong to one principal; nobody grants more than they have;
//! - in the mode `enforce`, no client takes the role `admin` from the last one who has it;
//! - the clock never goes back, and a repeated proposal changes nothing;
//! - no apply writes more than [`portolan_meta::limits::ROWS_PER_APPLY`] rows.

mod access;
mod awaited;
mod blob;
mod cache_gate;
mod cache_marks;
mod children;
mod continuation;
mod decisions;
mod dedupe;
mod delete;
mod deletion;
mod downstream;
mod events;
mod follow;
mod gate;
mod hub;
mod join;
mod keyring;
mod lease;
mod level;
mod location;
mod maintenance;
mod manifest;
mod member;
mod node;
mod parts;
mod policy;
mod raise;
mod recovery;
mod release;
mod removal;
mod repair;
mod replica;
mod routing;
mod scan;
mod scanned;
mod stats;
mod storage;
mod tag;
#[cfg(test)]
mod tests;
mod trust;
mod tx;
mod upstream;
mod webhook;

use dedupe::DedupeResult;
use portolan_meta::command::{Command, Proposal};
use portolan_meta::level::{
    CACHE_GATES, COMPLETE_SCANS, CONDITIONAL_POLICIES, DOWNSTREAMS, DOWNTIME, EVENTS, GEO_READS, KEYRING, ROUTING,
    SCANNING, SIGNING, STATS, UPSTREAMS,
};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError, Writes};
use tx::ApplyTransaction;

/// Applies the log entry at `index`, and returns its changes and its outcome. A refused command changes only the clock
/// and the dedupe window; a repeated one changes nothing.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid. The node must stop, because it
/// cannot apply the next entries.
pub fn apply(view: &dyn View, index: u64, proposal: &Proposal) -> Result<(Writes, Outcome), ViewError> {
    // This check comes before the dedupe window. Otherwise a node with a wrong identity and a higher incarnation would
    // replace the window of the real node, whose proposals would then be refused.
    if let Command::NodeBoot(boot) = &proposal.command
        && let Some(conflict) = node::conflict(view, boot)?
    {
        return Ok((Writes::default(), Outcome::Refused(Refusal::NodeIdentity(conflict))));
    }
    let window = match dedupe::check(view, &proposal.key)? {
        DedupeResult::Fresh(window) => window,
        DedupeResult::Repeated(outcome) => return Ok((Writes::default(), outcome)),
    };
    let now_ms = query::clock_ms(view)?.max(proposal.at_ms);
    let begin = || ApplyTransaction::begin(view, index, now_ms, proposal.key.node);
    let mut tx = begin()?;
    let (command, intent) = proposal.command.split_intent();
    let mut outcome = dispatch(&mut tx, command)?;
    let lacking = lease::lacking(&tx, view, intent)?;
    if matches!(outcome, Outcome::Refused(_)) {
        tx = begin()?;
    } else if lacking.is_empty() {
        decisions::record(&mut tx, view, command)?;
        follow::note_command(&mut tx, command)?;
    } else {
        tx = begin()?;
        outcome = lease::open(&mut tx, lacking)?;
    }
    if let Some(intent) = intent {
        lease::close(&mut tx, intent)?;
    }
    dedupe::store_outcome(&mut tx, window, &proposal.key, &outcome)?;
    let mut writes = tx.into_writes();
    lease::note_departure(view, index, &mut writes)?;
    replica::extend(view, index, &mut writes)?;
    Ok((writes, outcome))
}

fn dispatch(tx: &mut ApplyTransaction<'_>, command: &Command) -> Result<Outcome, ViewError> {
    match command {
        Command::InitCluster { cluster_id, epoch, level } => node::init_cluster(tx, cluster_id, *epoch, *level),
        Command::RaiseLevel { level } => raise::raise(tx, *level),
        Command::NodeBoot(boot) => node::boot(tx, boot),
        Command::SetNodeState { node, incarnation, state } => node::set_state(tx, *node, *incarnation, *state),
        Command::CommitBlob { repo, digest, size, store, file, pin_ms, sums } => {
            let upload = blob::UploadedFile { digest: *digest, size: *size, store: *store, file: *file, sums: *sums };
            blob::commit(tx, repo, &upload, *pin_ms)
        }
        Command::AddLocations { store, found } => location::add(tx, *store, found),
        Command::DropLocation { digest, store, file, reason } => location::drop(tx, digest, *store, *file, *reason),
        Command::Unlinked { store, files } => location::unlinked(tx, *store, files),
        Command::SetPolicy { prefix, policy } => level::from(tx, policy.level(), |tx| policy::set(tx, prefix, policy)),
        Command::ReplacePolicy { prefix, policy, expected } => {
            level::from(tx, CONDITIONAL_POLICIES, |tx| policy::replace(tx, prefix, policy, expected))
        }
        Command::SetBandwidth(row) => policy::set_bandwidth(tx, row),
        Command::ReplaceBandwidth { old, new } => policy::replace_bandwidth(tx, old, new),
        Command::MountBlob { repo, from, digest, pin_ms } => blob::mount(tx, repo, from, digest, *pin_ms),
        Command::PutManifestPart { repo, digest, part, bytes } => parts::put(tx, repo, digest, *part, bytes),
        Command::PutManifest(put) => upstream::put_pushed(tx, put),
        Command::PutFetched(put) => upstream::put_fetched(tx, put),
        Command::Upstream { prefix, change } => level::from(tx, UPSTREAMS, |tx| upstream::change(tx, prefix, change)),
        Command::PutManifestChildren { repo, digest, group, children, absent } => {
            children::put_group(tx, repo, digest, *group, children, absent)
        }
        Command::SweepManifest { manifest } => children::sweep(tx, manifest),
        Command::RepairEdges { from, to, found } => repair::step(tx, *from, *to, found),
        Command::DeleteTag { repo, tag, by } => delete::tag(tx, repo, tag, by),
        Command::DeleteManifest { repo, digest, grace_ms, by } => delete::manifest(tx, repo, digest, *grace_ms, by),
        Command::DeleteBlob { repo, digest, pin_ms } => delete::blob(tx, repo, digest, *pin_ms),
        Command::Membership(command) => member::change(tx, command),
        Command::Join(command) => join::change(tx, command),
        Command::Maintenance(command) => maintenance::change(tx, *command),
        Command::Authority(command) => trust::change(tx, command),
        Command::Access(command) => access::change(tx, command),
        Command::Deletion(command) => deletion::change(tx, command),
        Command::Recovery(command) => recovery::change(tx, command, dispatch),
        Command::WithIntent { command, .. } => dispatch(tx, command),
        Command::Feed(command) => level::from(tx, EVENTS, |tx| events::change(tx, command)),
        Command::Webhook { name, change } => level::from(tx, EVENTS, |tx| webhook::change(tx, name, change)),
        Command::Gate(command) => level::from(tx, SIGNING, |tx| gate::change(tx, command)),
        Command::MoveTags { moves, by } => level::from(tx, SIGNING, |tx| release::move_tags(tx, moves, by)),
        Command::Scan(command) => level::from(tx, SCANNING, |tx| scan::change(tx, command)),
        Command::Storage(command) => level::from(tx, command.level(), |tx| storage::change(tx, command)),
        Command::SetUnwritable { nodes } => node::set_unwritable(tx, nodes),
        Command::Stats(command) => level::from(tx, STATS, |tx| stats::change(tx, command)),
        Command::Site(command) => level::from(tx, command.level(), |tx| hub::change(tx, command)),
        Command::SetTimeLead(lead) => level::from(tx, DOWNTIME, |tx| node::set_time_lead(tx, lead.as_ref())),
        Command::SetRouting { region, is_on } => level::from(tx, ROUTING, |tx| routing::set(tx, region, *is_on)),
        Command::CacheGate(change) => level::from(tx, CACHE_GATES, |tx| cache_gate::change(tx, change)),
        Command::Downstream(command) => level::from(tx, DOWNSTREAMS, |tx| downstream::change(tx, command)),
        Command::ContinueWork => level::from(tx, COMPLETE_SCANS, continuation::take_step),
        Command::RemoveAbandonedIntents => level::from(tx, GEO_READS, lease::remove_abandoned),
        Command::Keyring(command) => level::from(tx, KEYRING, |tx| keyring::change(tx, command)),
    }
}
