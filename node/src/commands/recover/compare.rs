//! `portolan cluster recover --compare`: what only the data folder of a lost node has.
//!
//! A recovered cluster lacks what the lost part has accepted after the last entry of the survivor. If a disk of that
//! part is found later, its images, blobs and protective decisions can be brought back. The folder itself stays as it is.

mod error;
mod folder;
mod live;
mod objects;
mod state;

use super::repeat::{is_approved, print_results, repeat};
use error::CompareError;
use folder::{FolderImage, FolderManifest, LostFolder, data_keys};
use indicatif::ProgressIterator;
use live::{LiveRegistry, LostImage};
use objects::FolderBuckets;
use portolan_api::endpoints::recovery::RECOVER;
use portolan_cli::cli::RecoverArgs;
use portolan_cli::client::NodeClient;
use portolan_cli::commands::decisions::render_decisions;
use portolan_cli::commands::formatting;
use portolan_cli::commands::terminal::print_line;
use portolan_meta::deletion::attached_tag;
use portolan_meta::row::{Decision, DecisionRow};
use portolan_oci::{Digest, RepoName};
use portolan_process::error::CommandError;
use portolan_registry::{DecisionReport, repeat_order};
use serde_json::{Value, json};
use state::{DecisionDifference, LastCopy, LiveState};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// A repository and a manifest in it.
type LostPlace = (RepoName, Digest);

/// What only a folder has.
#[derive(Default)]
struct FolderComparison {
    /// The images and tags of each part of the folder.
    images: Vec<Vec<LostImage>>,
    /// Images that the cluster has removed on purpose, each with the way.
    skipped: Vec<(FolderImage, &'static str)>,
    blobs: Vec<LastCopy>,
    /// The images that need these blobs.
    damaged: Vec<String>,
    unknown: Vec<DecisionRow>,
    decisions: Vec<DecisionReport>,
    not_examined: BTreeSet<&'static str>,
}

/// Lists the images, blobs and decisions that only this folder has, and offers to bring them back.
///
/// # Errors
/// The folder cannot be read, the cluster does not answer, or something was not brought back.
pub(super) async fn run(args: &RecoverArgs, path: &Path) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let mut live = LiveRegistry::open(&client).await?;
    let parts = LostFolder::open_all(path).await?;
    let state = LiveState::download(&client).await?.map(Arc::new);
    let found = FolderComparison::of(&parts, &live, state.as_ref()).await?;
    print_line(&if args.query.json { found.to_json() } else { found.render() })?;

    if !found.is_empty() {
        if !is_approved(args, "Bring them back to the cluster?")? {
            return Ok(());
        }
        live.folder_keys = data_keys(path, &args.master_key).await?;
        found.bring_back(&parts, &live, &client).await?;
        if !args.query.json {
            print_line("The cluster has these now.")?;
        }
    }

    // Without the state, the decisions were not examined.
    let Some(state) = state else { return Ok(()) };
    record_comparison(&parts, &state, &client).await
}

/// Ends the warning about these folders, and the wait of the deletion for them.
async fn record_comparison(parts: &[LostFolder], state: &LiveState, client: &NodeClient) -> Result<(), CommandError> {
    let uncompared = state.uncompared()?;
    for part in parts {
        if let Some(folder) = part.given_up()?.filter(|folder| uncompared.contains(folder)) {
            let compared = format!("{}:{}", folder.node.0, folder.epoch);
            client.call(&RECOVER, &[("compared", compared.as_str())]).await?;
        }
    }
    Ok(())
}

impl FolderComparison {
    async fn of(
        parts: &[LostFolder],
        live: &LiveRegistry,
        state: Option<&Arc<LiveState>>,
    ) -> Result<Self, CommandError> {
        let mut found = Self::default();
        for part in parts {
            let images = live.lacking(part.images(&live.cluster_id, live.recovered_ms).await?).await?;
            let difference = match state.cloned() {
                Some(state) => part.read(move |view| state.difference(view)).await?,
                None => DecisionDifference::default(),
            };
            let mut lacking = Vec::new();
            for lost in images {
                let FolderImage { repo, digest, at_ms, .. } = &lost.image;
                let removal = match state {
                    None => live.removal(&lost.image).await?,
                    Some(_) if difference.purged.contains(&(repo.clone(), *digest)) => Some("purged"),
                    Some(state) => state.is_deleted(repo, *digest, *at_ms)?.then_some("deleted"),
                };
                match removal {
                    Some(way) => found.skipped.push((lost.image, way)),
                    None => lacking.push(lost),
                }
            }
            found.images.push(lacking);
            found.decisions.extend(difference.lost.iter().map(DecisionReport::from));
            found.unknown.extend(difference.unknown);
            if difference.is_unrecorded {
                found
                    .not_examined
                    .insert("revocations, purges and other decisions with version 0.2, which has no record of them");
            }
        }
        if let Some(state) = state {
            (found.blobs, found.damaged) =
                state.last_copies(|digest| parts.iter().find_map(|part| part.blob(digest)))?;
        } else {
            found.not_examined.insert("blobs and decisions, which need the role admin");
        }
        Ok(found)
    }

    fn is_empty(&self) -> bool {
        self.images.iter().all(Vec::is_empty) && self.blobs.is_empty() && self.decisions.is_empty()
    }

    async fn bring_back(
        mut self,
        parts: &[LostFolder],
        live: &LiveRegistry,
        client: &NodeClient,
    ) -> Result<(), CommandError> {
        // Placement and retention apply to the pushes. Holds need the images, and the others could refuse the pushes.
        self.unknown.sort_by_key(|row| (repeat_order(&row.decision), row.index));
        let (first, last): (Vec<_>, Vec<_>) = self
            .unknown
            .into_iter()
            .partition(|row| matches!(row.decision, Decision::Residency { .. } | Decision::Retention { .. }));
        let (mut results, mut missing, mut failed) = (repeat(client, &first).await?, 0, 0);
        for LastCopy { repo, digest, file } in self.blobs.iter().progress() {
            if let Err(error) = live.push_blob(repo, digest, file).await {
                eprintln!("portolan: {repo}: {error}");
                missing += 1;
            }
        }
        for (part, lost) in parts.iter().zip(&self.images) {
            let places = lost.iter().map(|lost| (lost.image.repo.clone(), lost.image.digest)).collect();
            let buckets = FolderBuckets::open(part, &live.folder_keys).await?;
            failed += push((live, part, &buckets), lost, &part.manifests(places).await?).await;
        }
        results.extend(repeat(client, &last).await?);
        print_results(&results);
        missing += results.iter().filter(|decision| !decision.repeated).count();
        if failed > 0 {
            return Err(CompareError::NotPushed { failed, images: self.images.iter().map(Vec::len).sum() }.into());
        }
        if missing > 0 { Err(CompareError::Incomplete(missing).into()) } else { Ok(()) }
    }

    fn render(&self) -> String {
        let mut parts: Vec<String> =
            self.images.iter().filter(|lost| !lost.is_empty()).map(|lost| render(lost)).collect();
        if !self.blobs.is_empty() {
            let blobs = formatting::counted(self.blobs.len() as u64, "blob");
            parts.push(format!("This folder has the last reachable copy of {blobs}:\n  {}", self.damaged.join("\n  ")));
        }
        if !self.decisions.is_empty() {
            parts.push(render_decisions("The cluster lacks these protective decisions:", &self.decisions));
        }
        let skipped =
            self.skipped.iter().map(|(image, way)| format!("Skipped as {way}: {}  {}", image.name(), image.digest));
        let mut notes: Vec<String> =
            skipped.chain(self.not_examined.iter().map(|part| format!("Not examined: {part}."))).collect();
        if self.is_empty() {
            let all = "The cluster has all images, tags, blobs and decisions of this folder.";
            notes
                .push(if notes.is_empty() { all } else { "The cluster lacks nothing else of this folder." }.to_owned());
        }
        parts.push(notes.join("\n"));
        parts.join("\n\n").trim_end().to_owned()
    }

    fn to_json(&self) -> String {
        let skipped = self
            .skipped
            .iter()
            .map(|(image, way)| json!({"image": image.name(), "digest": image.digest, "reason": way}));
        let report = json!({
            "images": self.images.iter().flatten().map(image_to_json).collect::<Vec<_>>(),
            "skipped": skipped.collect::<Vec<_>>(),
            "blobs": self.blobs.iter().map(|copy| copy.digest).collect::<Vec<_>>(),
            "images_of_blobs": self.damaged,
            "decisions": self.decisions,
            "not_examined": self.not_examined,
        });
        report.to_string()
    }
}

/// Pushes manifests, those that others list first, and then tags. Returns the number of images that were not pushed.
async fn push(
    (live, folder, buckets): (&LiveRegistry, &LostFolder, &FolderBuckets),
    lost: &[LostImage],
    manifests: &BTreeMap<LostPlace, FolderManifest>,
) -> usize {
    let mut failures: BTreeMap<LostPlace, String> = BTreeMap::new();
    let mut pending: BTreeSet<LostPlace> = manifests.keys().cloned().collect();
    while !pending.is_empty() {
        let waits = |place: &LostPlace| {
            manifests[place].manifests.iter().any(|child| pending.contains(&(place.0.clone(), *child)))
        };
        // No manifest contains its own digest, so there is always one that waits for no other.
        let (later, ready): (BTreeSet<_>, BTreeSet<_>) = pending.iter().cloned().partition(waits);
        for place in ready {
            let reference = place.1.to_string();
            if let Err(error) = live.push_manifest((folder, buckets), &place.0, &manifests[&place], &reference).await {
                failures.insert(place, error.to_string());
            }
        }
        pending = later;
    }
    // Legacy signatures first, because a gate may need them.
    let (attached, others): (Vec<_>, Vec<_>) =
        lost.iter().partition(|lost| lost.image.tag.as_ref().and_then(attached_tag).is_some());
    for LostImage { image, is_replaced } in attached.into_iter().chain(others) {
        let place = (image.repo.clone(), image.digest);
        if let (Some(tag), Some(manifest)) = (&image.tag, manifests.get(&place))
            && !is_replaced
            && !failures.contains_key(&place)
            && let Err(error) = live.push_manifest((folder, buckets), &image.repo, manifest, tag.as_str()).await
        {
            failures.insert(place, error.to_string());
        }
    }
    for ((repo, digest), reason) in &failures {
        eprintln!("portolan: {repo}@{digest}: {reason}");
    }
    lost.iter().filter(|lost| failures.contains_key(&(lost.image.repo.clone(), lost.image.digest))).count()
}

fn render(lost: &[LostImage]) -> String {
    let mut lines: Vec<String> = lost
        .iter()
        .map(|LostImage { image, is_replaced }| {
            let by = if image.by.is_empty() { String::new() } else { format!(" by {}", image.by) };
            let note = if *is_replaced { "; the tag was moved since, and stays" } else { "" };
            format!("{}  {}  pushed {}{by}{note}", image.name(), image.digest, formatting::clock(image.at_ms))
        })
        .collect();
    lines.push(format!("\nThe cluster lacks {}.", formatting::counted(lost.len() as u64, "image")));
    lines.join("\n")
}

fn image_to_json(LostImage { image, is_replaced }: &LostImage) -> Value {
    json!({
        "repository": image.repo.to_string(), "tag": image.tag.as_ref().map(ToString::to_string),
        "digest": image.digest.to_string(), "pushed_ms": image.at_ms, "by": image.by, "replaced": is_replaced,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::folder::FolderImage;
    use super::{Digest, FolderComparison, LostImage, render};

    #[test]
    fn each_lost_image_has_a_line() {
        let digest = Digest::sha256_of(b"x");
        let lost = |tag: Option<&str>, by: &str, is_replaced| LostImage {
            image: FolderImage {
                repo: "team/app".parse().unwrap(),
                tag: tag.map(|tag| tag.parse().unwrap()),
                digest,
                at_ms: 50_591_000,
                by: by.to_owned(),
            },
            is_replaced,
        };
        let all = [lost(Some("v9"), "ci", false), lost(Some("v8"), "ci", true), lost(None, "", false)];
        let expected = format!(
            "team/app:v9  {digest}  pushed 14:03:11 UTC by ci\n\
             team/app:v8  {digest}  pushed 14:03:11 UTC by ci; the tag was moved since, and stays\n\
             team/app  {digest}  pushed 14:03:11 UTC\n\nThe cluster lacks 3 images."
        );
        assert_eq!(render(&all), expected);
        let found = FolderComparison { images: vec![all.into()], ..FolderComparison::default() };
        let json: serde_json::Value = serde_json::from_str(&found.to_json()).unwrap();
        assert_eq!((&json["images"][0]["tag"], &json["images"][0]["replaced"]), (&"v9".into(), &false.into()));
    }

    #[test]
    fn the_cluster_has_all_only_if_all_was_examined() {
        let mut found = FolderComparison::default();
        assert!(found.render().starts_with("The cluster has all"));
        found.not_examined.insert("blobs");
        assert_eq!(found.render(), "Not examined: blobs.\nThe cluster lacks nothing else of this folder.");
        assert!(found.to_json().contains(r#""not_examined":["blobs"]"#));
    }
}
