//! `portolan image ls`: the images of a repository, with and without tags.

use super::formatting::{bytes, distance, distance_in_days, now_ms};
use super::image_query::ImageQuery;
use super::terminal::{align_right, print_report, render_table, table};
use crate::cli::ImageListArgs;
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::response_warnings::ResponseWarnings;
use portolan_api::endpoints::catalog::{LIST_UNTAGGED, READ_TAGS};
use portolan_oci::Digest;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{TagSummary, UntaggedImage};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;

/// The largest page of both lists.
const PAGE_SIZE: &str = "200";

#[derive(Serialize)]
struct ImageList {
    repository: String,
    /// The latest push first.
    images: Vec<ListedImage>,
}

#[derive(Serialize)]
struct ListedImage {
    digest: Digest,
    tags: Vec<String>,
    bytes: u64,
    /// Of an image with tags: the last push of any of them.
    pushed_at: String,
    pulled_at: Option<String>,
}

/// The pages that were read so far.
#[derive(Default)]
struct CollectedImages {
    images: BTreeMap<Digest, ListedImage>,
    warnings: ResponseWarnings,
}

/// Prints the images of a repository.
///
/// # Errors
/// Fails if the repository is unknown, or the node does not answer.
pub async fn run(args: &ImageListArgs) -> Result<(), CommandError> {
    if args.repo.rsplit('/').next().is_some_and(|last| last.contains([':', '@'])) {
        let reason = "give a repository without a tag or a digest; `portolan image status` shows one image".to_owned();
        return Err(CommandError::Usage(UsageError::ImageRef { reference: args.repo.clone(), reason }));
    }

    let mut query = ImageQuery::new(&args.repo, &args.query)?;
    let found = query.run(async |client, image| collect(client, image.repo.as_str(), args.untagged).await).await?;

    let mut images: Vec<ListedImage> = found.images.into_values().collect();
    images.sort_by(|one, other| other.pushed_at.cmp(&one.pushed_at));
    let data = ImageList { repository: query.image.repo.to_string(), images };
    let json = serde_json::to_string(&data).map_err(io::Error::other)?;
    let report = ReportResponse { data, json, etag: None, warnings: found.warnings };
    Ok(print_report(&report, args.query.json, |list| render(list, args.untagged))?)
}

async fn collect(client: &NodeClient, repo: &str, is_untagged_only: bool) -> Result<CollectedImages, ClientError> {
    let mut found = CollectedImages::default();

    let mut next = (!is_untagged_only).then(String::new);
    while let Some(after) = next {
        let page = client.call(&READ_TAGS, &[("repo", repo), ("n", PAGE_SIZE), ("after", &after)]).await?;
        page.data.tags.into_iter().for_each(|tag| found.add_tag(tag));
        found.warnings = found.warnings.merge(page.warnings);
        next = page.data.next;
    }

    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = client.call(&LIST_UNTAGGED, &[("repo", repo), ("n", PAGE_SIZE), ("after", &after)]).await?;
        for UntaggedImage { digest, bytes, pushed_at, pulled_at, .. } in page.data.images {
            found.images.insert(digest, ListedImage { digest, tags: Vec::new(), bytes, pushed_at, pulled_at });
        }
        found.warnings = found.warnings.merge(page.warnings);
        next = page.data.next.map(|digest| digest.to_string());
    }
    Ok(found)
}

impl CollectedImages {
    fn add_tag(&mut self, TagSummary { tag, digest, bytes, pushed_at, pulled_at, .. }: TagSummary) {
        let first = ListedImage { digest, tags: Vec::new(), bytes, pushed_at: String::new(), pulled_at };
        let image = self.images.entry(digest).or_insert(first);
        image.tags.push(tag);
        if pushed_at > image.pushed_at {
            image.pushed_at = pushed_at;
        }
    }
}

/// Digests are whole, because an image without a tag has no other name.
fn render(list: &ImageList, is_untagged_only: bool) -> String {
    if list.images.is_empty() {
        return format!("{} has no images{}", list.repository, if is_untagged_only { " without a tag" } else { "" });
    }

    let now_ms = now_ms();
    let mut rows = table(&["DIGEST", "SIZE", "PUSHED", "PULLED", "TAGS"]);
    for image in &list.images {
        rows.add_row([
            image.digest.to_string(),
            bytes(image.bytes as f64),
            distance(&image.pushed_at, now_ms),
            image.pulled_at.as_ref().map_or_else(|| "-".to_owned(), |at| distance_in_days(at, now_ms)),
            if image.tags.is_empty() { "(none)".to_owned() } else { image.tags.join(", ") },
        ]);
    }
    align_right(&mut rows, [1]);
    render_table(&rows)
}
