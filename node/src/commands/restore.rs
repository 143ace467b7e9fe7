//! `portolan restore`: creates a cluster from a backup.
//!
//! The state is built with the same `apply` as in a running cluster, so every restored moment is one that the old
//! cluster had. The new cluster has an id and a CA of its own: its nodes and the old ones refuse each other.

mod blobs;
mod bucket;
mod cluster;
mod data;
mod decisions;
mod keys;
pub(super) mod metadata;
mod plan;
mod trial;

use super::blocked_pushes;
use super::new_node::{NewNode, wait_for_service};
use crate::commands::backup::error::BackupError;
use crate::commands::backup::keys::CommandKeys;
use bucket::RestoreBucket;
use cluster::{RestoredCluster, restore_cluster};
use data::{LaterDecisions, RestoredData};
use keys::RestoreSource;
use portolan_cli::cli::{NewNodeArgs, RestoreArgs};
use portolan_cli::commands::decisions::{describe_loss, render_decisions};
use portolan_cli::commands::encryption::render_unreadable;
use portolan_cli::commands::formatting::{bytes, counted};
use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_meta::deletion::HARMLESS_GAP_MS;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::AccessMode;
use portolan_process::error::CommandError;
use portolan_registry::PrefixReport;
use portolan_units::time::{now_ms, rfc3339};
pub(super) use trial::{TrialResult, try_restore};

/// Images that are printed if blobs are missing. The JSON has more.
const MAX_LISTED_IMAGES: usize = 20;

/// Creates a cluster from a backup, with this machine as its first node.
///
/// # Errors
/// The backup is damaged, the data folder is in use, or the target or the disk failed. If images lack
/// blobs, or a later decision is not in effect or cannot be read, the command fails after it has created the cluster.
pub(crate) async fn run(args: &RestoreArgs) -> Result<(), CommandError> {
    let mut keys = CommandKeys::read(args.node.master_key.source()).await?;
    keys.of_bucket = Box::pin(RestoreBucket::stored_keys(args, &keys.masters)).await?;
    let source = Box::pin(RestoreSource::open(args, keys)).await?;
    let mut node = NewNode::prepare(&args.node, true)?;
    let restored = Box::pin(restore_cluster(args, &source, &node, None)).await?;
    node.is_cluster_closed = restored.data.mode == AccessMode::Enforce;

    if let Some(warning) = warning_about_clients(&args.node) {
        eprintln!("warning: {warning}");
    }
    warn_about_times(&restored.data, args);
    let policies = restored.data.policies.iter();
    let prefixes = policies.map(|(prefix, row)| PrefixReport { prefix: prefix.clone(), settings: row.clone().into() });
    if let Some(warning) = blocked_pushes::warning(&Vec::from_iter(prefixes), &[1]) {
        eprintln!("{warning}");
    }

    let has_service = node.has_service();
    if args.node.json {
        let mut summary = restored.cluster.start_for_script(node);
        summary["restored_at"] = rfc3339(restored.data.at_ms).into();
        summary["backup"] = restored.plan.backup.id.as_str().into();
        summary["images"] = restored.data.tags.into();
        summary["missing"] = restored.data.incomplete.as_slice().into();
        if let Some((url, reused)) = &restored.data.bucket {
            summary["bucket"] = serde_json::json!({"url": url, "reused_blobs": reused});
        }
        summary["unreadable"] = restored.data.unreadable.as_slice().into();
        summary["paused_webhooks"] = restored.data.webhooks.as_slice().into();
        summary["sites"] = restored.data.sites.into();
        summary["cancelled_imports"] = restored.data.imports.iter().map(RepoPrefix::as_str).collect();
        summary["access_mode"] = restored.data.mode.name().into();
        summary["decisions"] = serde_json::json!(restored.data.later.decisions);
        summary["not_examined"] = restored.data.later.not_examined().into();
        print_line(&summary.to_string())?;
        wait_for_service(has_service, true)?;
        return require_complete(&restored.data, args);
    }
    let id = &restored.cluster.id;
    let name = paint(&node.name, Colour::Strong);
    let at = rfc3339(restored.data.at_ms);
    let text =
        format!("created cluster {id} with the node {name} in {}, as of {at}\n{}", args.region, describe(&restored));
    print_line(&format!("{text}\n{}", restored.cluster.start(node)))?;
    wait_for_service(has_service, false)?;
    require_complete(&restored.data, args)
}

/// Fails if the cluster lacks data, or may lack a later protective decision that the operator has not asked to undo.
fn require_complete(data: &RestoredData, args: &RestoreArgs) -> Result<(), CommandError> {
    require_blobs(data)?;

    if args.undo_decisions {
        return Ok(());
    }
    if let Some(gap) = &data.later.gap {
        return Err(BackupError::UnknownDecisions(gap.clone()).into());
    }

    let undone = data.later.decisions.iter().filter(|decision| !decision.repeated).count();
    if undone == 0 {
        return Ok(());
    }
    Err(BackupError::UndoneDecisions(counted(undone as u64, "later protective decision")).into())
}

/// Fails if images lack blobs. A missing blob of an unfinished push is no loss.
fn require_blobs(data: &RestoredData) -> Result<(), CommandError> {
    if data.incomplete.is_empty() && data.all_named {
        return Ok(());
    }

    let count = counted(data.incomplete.len() as u64, "image");
    let images = if data.all_named { count } else { format!("at least {count}") };
    Err(BackupError::IncompleteRestore(images).into())
}

fn warn_about_times(data: &RestoredData, args: &RestoreArgs) {
    if (now_ms() + data.lead_ms).saturating_sub(data.at_ms) > HARMLESS_GAP_MS {
        eprintln!(
            "warning: the restored state is more than a day old, and retention rules count that time. They delete nothing \
             for as long again, at most for 7 days. Hold the images that you need before then; see `portolan gc status`"
        );
    }
    if let Some(at_ms) = args.at.filter(|_| data.lead_ms > 0) {
        eprintln!(
            "warning: the time of the old cluster was ahead of the clocks, and --at is a time of its audit log. If you \
             have read the time from another clock, restore again with --at {}",
            rfc3339(at_ms + data.lead_ms)
        );
    }
}

/// A backup has neither the configuration of the nodes nor the key of the CA.
fn warning_about_clients(node: &NewNodeArgs) -> Option<&'static str> {
    match node.tls_cert {
        Some(_) => None,
        None if node.https => Some(
            "the restored cluster has a new CA, so clients, load balancers and sites that trust the old CA refuse its \
             HTTPS certificate; run `portolan client-config` again for clients, and `portolan upstream set PREFIX \
             --ca-file FILE` at each site. If the old cluster had your intermediate CA, \
             run `portolan cluster trust rotate --yes --ca-cert FILE --ca-key FILE` instead",
        ),
        None => Some(
            "the restored node serves plain HTTP, also if the old cluster had HTTPS, and it has a new CA that no client \
             trusts yet. For HTTPS, set public.tls_cert and public.tls_key, or restore with --https",
        ),
    }
}

/// What was restored, and what the operator has to know about it.
fn describe(restored: &RestoredCluster<'_>) -> String {
    let RestoredCluster { data, plan, .. } = restored;
    let rate = bytes(data.bytes as f64 / data.took.as_secs_f64().max(0.001));
    let (tags, blobs, size) =
        (counted(data.tags as u64, "tag"), counted(data.blobs as u64, "blob"), bytes(data.bytes as f64));
    let mut text = format!("{tags}, {blobs}, {size} at {rate}/s");
    if let Some((url, reused)) = &data.bucket {
        text.push_str(&format!("\nthe blobs are in {url}, which already had {}", counted(*reused as u64, "blob")));
    }
    for old in data.old_buckets.iter().filter(|old| data.bucket.as_ref().is_none_or(|(url, _)| *url != old.url)) {
        text.push_str(&format!("\nthe new cluster does not use {}, the old bucket of {}", old.url, old.region));
        if data.bucket.is_none() && !data.incomplete.is_empty() {
            text.push_str("; to use its blobs, restore again with --bucket and --take-over");
        }
    }
    if plan.log.has_gap {
        text.push_str("\nlater changes are in the backup, but not the next ones, so they cannot be restored");
    } else if plan.log.is_cut {
        text.push_str("\nlater changes, or the file log-end.json, were removed from the target");
    }
    if !data.incomplete.is_empty() {
        text.push_str("\n\nthe backup lacks blobs of these images; push them again:");
        for image in data.incomplete.iter().take(MAX_LISTED_IMAGES) {
            text.push_str(&format!("\n  {image}"));
        }
        match data.incomplete.len().saturating_sub(MAX_LISTED_IMAGES) {
            0 if data.all_named => {}
            0 => text.push_str("\n  and others"),
            more => text.push_str(&format!("\n  and {more} more")),
        }
    }
    if !data.webhooks.is_empty() {
        text.push_str("\n\nall webhooks are paused; unless this is a rehearsal, resume them:");
        text.extend(data.webhooks.iter().map(|name| format!("\n  portolan webhook resume {name}")));
    }
    if data.sites > 0 {
        text.push_str(&format!(
            "\n\nthe old cluster was the hub of {}; if its address or its CA is new, run this at each site:\n  \
             portolan upstream set PREFIX --url URL --ca-file FILE",
            counted(data.sites as u64, "site")
        ));
    }
    if !data.imports.is_empty() {
        text.push_str(
            "\n\nall imports are cancelled; unless this is a rehearsal, start them with their earlier options:",
        );
        text.extend(data.imports.iter().map(|at| format!("\n  portolan upstream import {} …", at.as_argument())));
    }
    if !data.unreadable.is_empty() {
        text.push_str(&format!("\n\n{}", render_unreadable(&data.unreadable)));
    }

    text.push_str(&describe_decisions(&data.later));
    let since = rfc3339(data.later.until_ms.unwrap_or(data.at_ms));
    text.push_str(&format!("\n\n{}\n", describe_loss(data.mode.name(), &since)));
    text.push_str("stop nodes of the old cluster that still run: clients may reach them\n");
    text
}

/// The protective decisions after the restored time, each paragraph after a blank line.
fn describe_decisions(later: &LaterDecisions) -> String {
    let mut text = String::new();

    let (kept, lacking): (Vec<_>, Vec<_>) = later.decisions.iter().partition(|decision| decision.repeated);
    let (manual, undone): (Vec<_>, Vec<_>) = lacking.into_iter().partition(|decision| decision.problem.is_some());
    for (heading, decisions) in [
        ("these later decisions stay in effect:", kept),
        ("these later decisions are undone; `portolan cluster recover --decisions` repeats them:", undone),
        ("these later decisions are undone, and only you can repeat them:", manual),
    ] {
        if !decisions.is_empty() {
            text.push_str(&format!("\n\n{}", render_decisions(heading, decisions)));
        }
    }
    for part in later.not_examined() {
        text.push_str(&format!("\n\nnot examined: {part}"));
    }
    text
}
