//! Texts about the trash and the garbage collection. Pure.

use crate::commands::formatting::{bytes, counted, day, day_and_minute, distance, grouped, is_over, short_digest};
use crate::commands::retention::render_verdicts;
use crate::commands::terminal::{render_table, table};
use portolan_registry::{
    BlobReferenceKind, BlobReferenceReport, BlobReferences, ExplainReport, GcReport, GcRunReport, PendingFiles,
    RestoreReport, TrashedImage, UnfinishedPurge,
};

/// Number of images and tags in the trash that an explanation lists.
const LISTED_TRASH: usize = 20;

/// A line with its label.
fn line(label: &str, text: &str) -> String {
    format!("{label:<9}{text}")
}

/// The state of the garbage collection, and the remedy for what waits.
pub(super) fn render_status(report: &GcReport, now_ms: u64) -> String {
    let mut lines = Vec::new();
    if !report.ready {
        let reason = if report.since.is_none() {
            "no: finish the upgrade with `portolan cluster upgrade finish`"
        } else {
            "no: the leader still repairs the manifests of the previous version; nothing is collected until then"
        };
        lines.push(line("ready", reason));
    }
    lines.extend(report.waits().map(|wait| line("waiting", wait)));
    if let Some(since) = &report.since {
        let [last_day, last_month, all] =
            [report.freed_day_bytes, report.freed_month_bytes, report.freed_bytes].map(|size| bytes(size as f64));
        let blobs = counted(report.freed_blobs, "blob");
        let text =
            format!("{last_day} in 24 hours, {last_month} in 30 days, {all} in {blobs} since {}", day(since, now_ms));
        lines.push(line("freed", &text));
    }
    let next = report
        .next_expiry
        .as_ref()
        .map_or_else(String::new, |end| format!("; the next restore window ends on {}", day_and_minute(end, now_ms)));
    let (images, tags) = (counted(report.trash_images, "image"), counted(report.trash_tags, "tag"));
    lines.push(line("trash", &format!("{images} and {tags}{next}")));
    lines.push(line("due", &due(report, now_ms)));
    if let Some(pause) = &report.pause {
        let reason = if pause.reason.is_empty() { String::new() } else { format!(" ({})", pause.reason) };
        let until = day_and_minute(&pause.until, now_ms);
        let text = format!("until {until} by {}{reason}; `portolan gc pause --for 0s` ends the pause", pause.by);
        lines.push(line("paused", &text));
    }
    for pull in &report.trash_pulls {
        let (image, time) = (&pull.image, distance(&pull.pulled_at, now_ms));
        let text = format!("{} {time} ago, although it is in the trash; to restore it, run", short_digest(image));
        lines.push(line("pulled", &format!("{text} `portolan gc restore {image}`")));
    }
    for missing in &report.missing_pull_reports {
        let since = missing.since.as_ref().map_or_else(
            || "has never reported its pulls".to_owned(),
            |since| format!("has not reported its pulls since {}", day_and_minute(since, now_ms)),
        );
        let rules = "rules with \"unused\" or \"untagged\"";
        lines.push(line("blocked", &format!("{rules}: {} {since}; start the node, or remove it", missing.node)));
    }
    lines.extend(report.unfinished_purges.iter().map(|purge| line("purge", &unfinished_purge(purge, now_ms))));
    lines.join("\n") + &pending_lines(&report.pending_files)
}

fn unfinished_purge(purge: &UnfinishedPurge, now_ms: u64) -> String {
    let UnfinishedPurge { image, requested_at, waiting_for } = purge;
    let nodes = waiting_for.join(", ");
    let state = if nodes.is_empty() { "is unfinished".to_owned() } else { format!("waits for {nodes}") };
    let (short, time) = (short_digest(image), distance(requested_at, now_ms));
    format!("{short} {state}, requested {time} ago; to continue it, run `portolan image purge {image} --reason retry`")
}

fn due(report: &GcReport, now_ms: u64) -> String {
    match &report.due_since {
        Some(since) if report.due > 0 => {
            // Otherwise the node refuses the command.
            let can_run = report.ready && report.pause.is_none() && report.waits().next().is_none();
            let remedy = if can_run { "; `portolan gc run` removes them now" } else { "" };
            format!("{} images, tags and blobs since {}{remedy}", grouped(report.due), day_and_minute(since, now_ms))
        }
        _ => "nothing".to_owned(),
    }
}

/// The nodes that have files of removed blobs, each on a line of its own after a line break.
pub(in crate::commands) fn pending_lines(pending: &[PendingFiles]) -> String {
    let text = |pending: &PendingFiles| {
        let files = match pending.files {
            // Only the node itself knows its damaged and cached files.
            0 => "unknown files".to_owned(),
            files => format!("{} ({})", counted(files, "file"), bytes(pending.bytes as f64)),
        };
        let silent = if pending.answers { "" } else { ", which does not answer" };
        let error = pending.error.as_ref().map(|error| format!(": {}", error.replace(char::is_control, " ")));
        format!("\n{}", line("pending", &format!("{files} on {}{silent}{}", pending.node, error.unwrap_or_default())))
    };
    pending.iter().map(text).collect()
}

/// What a round has removed.
pub(super) fn render_run(report: &GcRunReport) -> String {
    let (tags, images) = (counted(report.expired_tags, "tag"), counted(report.expired_images, "image"));
    let (removed, blobs) = (counted(report.removed_images, "image"), counted(report.freed_blobs, "blob"));
    let mut lines = vec![line("expired", &format!("{tags}, {images}"))];
    if report.removed_images > 0 {
        lines.push(line(
            "removed",
            &format!("{removed} from the trash; the blobs stay for deletes.grace_ms, by default a day"),
        ));
    }
    lines.push(line("freed", &format!("{blobs}, {}", bytes(report.freed_bytes as f64))));
    lines.join("\n") + &pending_lines(&report.pending_files)
}

/// The result of `portolan gc pause`.
pub(super) fn render_pause(report: &GcReport, now_ms: u64) -> String {
    match &report.pause {
        Some(pause) => format!("the garbage collection is paused until {}", day_and_minute(&pause.until, now_ms)),
        None => "the garbage collection is not paused".to_owned(),
    }
}

/// What keeps a blob in one repository: `v2.4.1 and 1 more image`, `trash: v1.9.0`, `recent upload or deletion`.
pub(in crate::commands) fn describe_reference(reference: &BlobReferenceReport) -> String {
    let mut images: Vec<String> = reference.images.iter().map(|image| short_digest(image).to_owned()).collect();
    if reference.more > 0 {
        images.push(counted(reference.more, "more image"));
    }
    let images = match images.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        Some((last, _)) => last.clone(),
        None => String::new(),
    };
    if reference.kind == BlobReferenceKind::Image && !images.is_empty() {
        images
    } else if reference.kind == BlobReferenceKind::Upload {
        "recent upload or deletion".to_owned()
    } else if images.is_empty() {
        reference.kind.to_string()
    } else {
        format!("{}: {images}", reference.kind)
    }
}

/// What keeps a blob, or what the rules decide about an image or a repository.
pub(super) fn render_explanation(report: &ExplainReport, now_ms: u64) -> String {
    let mut parts = Vec::new();
    parts.extend(report.blob.as_ref().map(|blob| render_blob(blob, now_ms)));
    let mut trash: Vec<String> = report.trash.iter().take(LISTED_TRASH).map(|image| trashed(image, now_ms)).collect();
    if let Some(more) = report.trash.len().checked_sub(LISTED_TRASH).filter(|more| *more > 0) {
        trash.push(line("trash", &format!("and {more} more images and tags")));
    }
    parts.extend((!trash.is_empty()).then(|| trash.join("\n")));
    let repo = report.subject.split([':', '@']).next().unwrap_or_default();
    let more = "`portolan gc explain REPOSITORY:TAG` explains a single one";
    parts.extend(report.retention.as_ref().map(|retention| render_verdicts(retention, repo, more, now_ms)));
    parts.join("\n\n")
}

fn render_blob(blob: &BlobReferences, now_ms: u64) -> String {
    let copies = if blob.copies == 1 { "1 copy".to_owned() } else { format!("{} copies", blob.copies) };
    let head = format!("blob, {}, {copies}", bytes(blob.size as f64));
    if blob.referenced_by.is_empty() {
        return format!("{head}\nNothing references it; the next round of the garbage collection removes it.");
    }
    let mut rows = table(&["REPOSITORY", "REFERENCED BY", "UNTIL"]);
    for reference in &blob.referenced_by {
        let until = reference.until.as_ref().map_or_else(String::new, |until| day_and_minute(until, now_ms));
        rows.add_row([reference.repository.clone(), describe_reference(reference), until]);
    }
    let more = if blob.truncated { "\nFurther references are not listed." } else { "" };
    format!("{head}\n{}{more}", render_table(&rows))
}

fn trashed(image: &TrashedImage, now_ms: u64) -> String {
    let TrashedImage { image, deleted_at, by, rule, until, held_as } = image;
    let by = rule.as_ref().map_or_else(|| by.clone(), |rule| format!("the rule {rule:?}"));
    let by = if by.is_empty() { by } else { format!(" by {by}") };
    let end = if let Some(name) = held_as {
        format!("held as {name}, `portolan gc restore {image}` restores it")
    } else if is_over(until, now_ms) {
        "its restore window has ended".to_owned()
    } else {
        format!("until {}, `portolan gc restore {image}` restores it", day_and_minute(until, now_ms))
    };
    line("trash", &format!("{}, deleted on {}{by}; {end}", short_digest(image), day(deleted_at, now_ms)))
}

/// The restored images, and those that could not be restored.
pub(super) fn render_restore(report: &RestoreReport) -> String {
    let label = if report.dry_run { "would restore" } else { "restored" };
    let mut lines = Vec::new();
    for image in &report.restored {
        let attached = (image.attached > 0).then(|| counted(image.attached, "attached manifest"));
        let parts: Vec<String> = image.tags.iter().cloned().chain(attached).collect();
        let with = if parts.is_empty() { String::new() } else { format!(" with {}", parts.join(", ")) };
        lines.push(format!("{label}  {}{with}", short_digest(&image.image)));
        for tag in &image.moved_tags {
            lines.push(format!("kept      {tag}, which points to another image by now"));
        }
        if !image.deleted_tags.is_empty() {
            let (tags, image) = (image.deleted_tags.join(", "), &image.image);
            lines.push(format!("deleted   {tags}; to restore these tags too, run `portolan gc restore {image}`"));
        }
    }
    lines.extend(report.failed.iter().map(|failed| format!("failed    {}: {}", failed.image, failed.reason)));
    let (restored, failed) = (report.restored.len() as u64, report.failed.len() as u64);
    match restored + failed {
        0 => "nothing to restore".to_owned(),
        1 => lines.join("\n"),
        // The list may be longer than the screen.
        _ => format!("{}\n\n{label}: {}; failed: {}", lines.join("\n"), counted(restored, "image"), grouped(failed)),
    }
}
