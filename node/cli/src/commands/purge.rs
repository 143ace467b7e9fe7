//! `portolan image purge`: removes images permanently, on all nodes.

use super::downstream::warn_about_copies;
use super::formatting::{bytes, counted};
use super::gc::render::{describe_reference, pending_lines};
use super::image_query::ImageQuery;
use super::remaining::remaining_lines;
use super::terminal::{confirm, print_report};
use crate::cli::PurgeArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::gc::PURGE_IMAGES;
use portolan_oci::RepoName;
use portolan_process::error::{CommandError, UnfinishedDeletion, UsageError};
use portolan_registry::{PurgeReport, PurgeRequest, RepoPrefix, SharedBlob};
use std::io::{self, IsTerminal};
use std::time::Duration;

/// Time limit of the request. The node waits for up to a minute until all nodes have deleted the files, after it has
/// removed the images.
const PURGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Sites keep images longer than their hub.
const SITE_WARNING: &str = "sites keep a removed layer that their other images contain; `portolan site ls` lists these layers, \
                            and if a secret may be there, purge them too";

/// Removes an image, or the trash below a prefix. On a terminal, the user confirms that.
///
/// # Errors
/// Fails if the user does not confirm it, the node refuses the request or does not answer, a node may still have
/// bytes of an image, or another repository has a copy of it.
pub async fn run(args: &PurgeArgs) -> Result<(), CommandError> {
    let prefix = args.trash.as_ref().map_or("", RepoPrefix::as_str);
    let what = match &args.image {
        Some(image) => image.clone(),
        None if prefix.is_empty() => "the whole trash".to_owned(),
        None => format!("the trash of {prefix}"),
    };
    if !args.yes && !args.dry_run {
        if !io::stdin().is_terminal() {
            return Err(CommandError::Usage(UsageError::UnconfirmedPurge));
        }
        if !confirm(&format!("Remove {what} permanently, on all nodes?"))? {
            return Err(CommandError::NotApproved);
        }
    }
    let wanted = PurgeRequest { reason: args.reason.clone(), dry_run: args.dry_run };
    let purge = async |client: &NodeClient, parameter, subject: &str| {
        client.call(&PURGE_IMAGES, &[(parameter, subject)]).body(&wanted).within(PURGE_TIMEOUT).await
    };
    let (report, client, repository) = match &args.image {
        Some(image) => {
            let mut query = ImageQuery::at_server(image, &args.query.server)?;
            let report = query.change(async |client, image| purge(client, "image", &image.to_string()).await).await?;
            (report, query.client, Some(query.image.repo))
        }
        None => {
            let client = NodeClient::from_args(&args.query.server)?;
            (purge(&client, "prefix", prefix).await?, client, None)
        }
    };
    print_report(&report, args.query.json, render)?;
    if !report.data.shared.is_empty() && report.data.remaining.count() == 0 {
        let blobs = counted(report.data.shared.len() as u64, "blob");
        eprintln!("warning: other images keep {blobs} readable; if a secret may be there, purge these images too");
    }
    if report.data.sites > 0 && report.data.digest.is_some() && report.data.freed_blobs > 0 {
        eprintln!("warning: {SITE_WARNING}");
    }
    let repository = repository.as_ref().map(RepoName::as_str);
    warn_about_copies(&client, repository.unwrap_or(prefix), repository.as_slice(), "purge").await;

    match &report.data {
        _ if args.dry_run => Ok(()),
        PurgeReport { done: true, remaining, .. } if remaining.count() > 0 => {
            Err(UnfinishedDeletion::PurgedCopies.into())
        }
        PurgeReport { done: true, .. } => Ok(()),
        PurgeReport { sites_only: true, .. } => Err(UnfinishedDeletion::UncheckedDigest.into()),
        _ => Err(UnfinishedDeletion::Purge.into()),
    }
}

fn render(report: &PurgeReport) -> String {
    let images = counted(report.images, "image");
    let blobs = counted(report.freed_blobs, "blob");
    let verb = if report.dry_run { "to purge" } else { "purged  " };
    let mut text = format!("{verb} {images}, {blobs}, {}", bytes(report.freed_bytes as f64));
    for SharedBlob { digest, referenced_by } in &report.shared {
        let references = referenced_by
            .iter()
            .map(|reference| format!("{} ({})", reference.repository, describe_reference(reference)));
        let references = references.collect::<Vec<_>>().join(", ");
        // The node does not name repositories that the client may not read.
        let references = if references.is_empty() { "other repositories" } else { &references };
        text.push_str(&format!("\nshared   {digest} stays, because it is needed in {references}"));
    }
    text.push_str(&remaining_lines(&report.remaining));
    text.push_str(&pending_lines(&report.pending_files));
    if !report.pending_metadata.is_empty() {
        text.push_str(&format!("\npending  manifests in the metadata of {}", report.pending_metadata.join(", ")));
    }
    text.extend(super::site::followers(report.sites).map(|line| format!("\nsites    {line}")));
    if report.sites_only {
        text.push_str("\nunknown  this cluster has no image or layer with this digest");
    }
    if report.dry_run {
        text.push_str("\ndry run  nothing has changed");
    }
    if report.done {
        text.push_str("\nchecked  all nodes have deleted their files");
    }
    for region in &report.unverified_regions {
        text.push_str(&format!(
            "\nunknown  versions or soft-deleted copies may remain in the bucket of {region}; check at its provider"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::render;
    use portolan_oci::Digest;
    use portolan_registry::{
        BlobReferenceKind, BlobReferenceReport, PendingFiles, PurgeReport, RemainingCopies, SharedBlob,
    };

    #[test]
    fn the_output_names_what_stays_and_what_waits() {
        let digest = Digest::sha256_of(b"x");
        let reference = BlobReferenceReport {
            repository: "team/base".to_owned(),
            kind: BlobReferenceKind::Image.into(),
            images: vec!["v3".to_owned()],
            more: 0,
            until: None,
        };
        let report = PurgeReport {
            digest: None,
            sites: 0,
            sites_only: false,
            dry_run: false,
            images: 1,
            freed_blobs: 2,
            freed_bytes: 48_200_000,
            shared: vec![
                SharedBlob { digest, referenced_by: vec![reference] },
                SharedBlob { digest, referenced_by: Vec::new() },
            ],
            remaining: RemainingCopies { images: vec![format!("prod/app@{digest}")], unnamed: 2 },
            pending_files: vec![PendingFiles {
                node: "ap-2".to_owned(),
                files: 1,
                bytes: 24_000_000,
                answers: false,
                error: None,
            }],
            pending_metadata: vec!["ap-1".to_owned(), "ap-2".to_owned()],
            unverified_regions: vec!["us".to_owned()],
            done: false,
        };
        let want = format!(
            "\
purged   1 image, 2 blobs, 48 MB
shared   {digest} stays, because it is needed in team/base (v3)
shared   {digest} stays, because it is needed in other repositories
remains  prod/app@{digest}
remains  2 images that the node does not name; ask an admin to search for the digest
pending  1 file (24 MB) on ap-2, which does not answer
pending  manifests in the metadata of ap-1, ap-2
unknown  versions or soft-deleted copies may remain in the bucket of us; check at its provider"
        );
        assert_eq!(render(&report), want);
        // After a repetition, the numbers alone would not say that the files are gone.
        let text = render(&PurgeReport { done: true, ..PurgeReport::default() });
        assert_eq!(text, "purged   0 images, 0 blobs, 0 B\nchecked  all nodes have deleted their files");
    }
}
