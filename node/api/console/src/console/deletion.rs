//! The deletion of tags and images: first a list of what goes, then the result.

use super::address::{DELETE, REPOS, repo, trash};
use super::call::PageCall;
use super::client::ApiClient;
use super::frame::ConsolePage;
use super::parts::{Tone, counted, digest, empty, facts, form, hidden, notice, remove, section, size, table};
use super::refusal::PageRefusal;
use super::repo_parts::{ImageOutcome, general_refusal, listed, outcome_table, selected_images};
use super::serve::{PageResult, get_page, post_form, reasons};
use super::state::ConsoleState;
use super::times::{duration, exact};
use axum::Router;
use bytes::Bytes;
use futures::future::join_all;
use http::{Method, StatusCode};
use maud::{Html, html};
use portolan_api::endpoints::catalog::READ_IMAGES;
use portolan_api::endpoints::lifecycle::READ_LIFECYCLE;
use portolan_auth::Action;
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry::{ImageDetails, ImageRef, LifecycleSettings, TagPattern};
use portolan_units::time::rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TITLE: &str = "Delete images";
/// Number of images whose details are read at the same time.
const AT_ONCE: usize = 8;
const FINGERPRINT_CHARS: usize = 12;

const COLUMNS: [&str; 5] = ["Image", "Digest", "Size", "Other tags", "Belongs to the image"];

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(DELETE, get_page(show).merge(post_form(delete)))
}

/// `GET /ui/delete?image=REF&image=REF`: what a deletion removes.
async fn show(call: Arc<PageCall>) -> PageResult {
    let images = selected_images(&call.query)?;
    if images.is_empty() {
        return Ok(nothing_selected().into());
    }
    let mut found = Vec::new();
    for part in images.chunks(AT_ONCE) {
        found.extend(join_all(part.iter().map(|image| read_details(&call.api, image))).await);
    }
    let found: Vec<ImageOutcome<ImageDetails>> = images.into_iter().zip(found).collect();
    if let Some((_, Err(refusal))) = found.first()
        && found.iter().all(|(_, details)| details.is_err())
    {
        return Err(refusal.clone());
    }
    let settings = read_settings(&call.api, &found).await?;
    let windows: Vec<_> = settings.iter().map(|(repo, own)| (repo.to_string(), own.restore_ms.unwrap_or(0))).collect();
    let content = html! {
        (immutable_tags(&found, &settings))
        (image_table(&found))
        (section("Can be restored until", &window_list(&windows, call.registry.now_ms())))
        (forms(&call, &found))
        (back_to(windows.iter().map(|(repo, _)| repo.as_str())))
    };
    Ok(ConsolePage::new(TITLE, content).into())
}

/// Links to the repositories, also for people who delete nothing.
fn back_to<'r>(repos: impl Iterator<Item = &'r str>) -> Html {
    html! { @for name in repos { p { a href=(repo(name)) { "Back to " (name) } } } }
}

fn nothing_selected() -> ConsolePage {
    let advice = html! { p { "Select tags or images on the page of a repository. " a href=(REPOS) { "Show the repositories" } } };
    ConsolePage::new(TITLE, empty("No tags are selected.", &advice))
}

async fn read_details(api: &ApiClient, image: &ImageRef) -> Result<ImageDetails, PageRefusal> {
    api.call(&READ_IMAGES, &[("image", &image.to_string())]).await
}

/// The effective settings of each repository.
async fn read_settings(
    api: &ApiClient,
    found: &[ImageOutcome<ImageDetails>],
) -> Result<BTreeMap<RepoName, LifecycleSettings>, PageRefusal> {
    let repos: BTreeSet<&RepoName> =
        found.iter().filter(|(_, details)| details.is_ok()).map(|(image, _)| &image.repo).collect();
    let mut settings = BTreeMap::new();
    for repo in repos {
        settings.insert(repo.clone(), api.call(&READ_LIFECYCLE, &[("prefix", repo.as_str())]).await?.effective);
    }
    Ok(settings)
}

/// Names the immutable tags of the images, which writers cannot delete.
fn immutable_tags(found: &[ImageOutcome<ImageDetails>], settings: &BTreeMap<RepoName, LifecycleSettings>) -> Html {
    let mut names = BTreeSet::new();
    for (ImageRef { repo, .. }, details) in found {
        let pattern = settings.get(repo).and_then(|own| TagPattern::parse(own.immutable.as_ref()?).ok());
        let tags = details.iter().flat_map(|details| &details.tags);
        let immutable = tags.filter(|tag| pattern.as_ref().is_some_and(|pattern| pattern.selects(tag)));
        names.extend(immutable.map(|tag| format!("{repo}:{tag}")));
    }

    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    html! {
        @if !names.is_empty() {
            (notice(Tone::Warning, &html! {
                p { "These tags are immutable, so only maintainers may delete them: " code { (listed(&names)) } }
            }))
        }
    }
}

fn window_list(windows: &[(String, u64)], now_ms: u64) -> Html {
    let end = |restore_ms: u64| match restore_ms {
        0 => html! { "They cannot be restored." },
        _ => html! { (exact(&rfc3339(now_ms.saturating_add(restore_ms)))) " (" (duration(restore_ms)) ")" },
    };
    facts(&windows.iter().map(|(repo, restore_ms)| (repo.as_str(), end(*restore_ms))).collect::<Vec<_>>())
}

fn image_table(found: &[ImageOutcome<ImageDetails>]) -> Html {
    let rows: Vec<_> =
        found.iter().filter_map(|(image, details)| Some(image_row(image, details.as_ref().ok()?))).collect();
    html! {
        @for (image, details) in found {
            @if let Err(refusal) = details {
                (notice(Tone::Warning, &html! { p { strong { (image.to_string()) } } (reasons(refusal)) }))
            }
        }
        (table("Images", &COLUMNS, &rows))
    }
}

fn image_row(image: &ImageRef, details: &ImageDetails) -> Vec<Html> {
    let is_other = |tag: &&String| !matches!(&image.reference, Reference::Tag(own) if own.as_str() == tag.as_str());
    let others: Vec<&str> = details.tags.iter().filter(is_other).map(String::as_str).collect();
    let signatures = details.referrers.iter().filter(|referrer| referrer.signature).count();
    let parts = [
        (details.platforms.len(), "platform"),
        (signatures, "signature"),
        (details.referrers.len() - signatures, "other attached manifest"),
    ];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts.map(|(count, noun)| counted(count as u64, noun)).collect();
    vec![
        html! { (image.to_string()) },
        digest(&details.digest.to_string()),
        html! { (size(details.bytes)) },
        if others.is_empty() {
            html! { "–" }
        } else {
            html! { code { (listed(&others)) } }
        },
        if parts.is_empty() {
            html! { "–" }
        } else {
            html! { (parts.join(", ")) }
        },
    ]
}

/// What the person may do: remove the tags, or delete the images.
fn forms(call: &PageCall, found: &[ImageOutcome<ImageDetails>]) -> Html {
    let (mut tags, mut images) = (Vec::new(), Vec::new());
    for (image, details) in found {
        let Ok(details) = details else { continue };
        if matches!(image.reference, Reference::Tag(_)) {
            tags.push((image.clone(), details));
        }
        let image = ImageRef { repo: image.repo.clone(), reference: Reference::Digest(details.digest) };
        if images.iter().all(|(other, _)| *other != image) {
            images.push((image, details));
        }
    }
    let may = |images: &[(ImageRef, _)]| !images.is_empty() && images.iter().all(|(image, _)| call.may(&action(image)));
    let (may_remove, may_delete) = (may(&tags), may(&images));
    let (of_tags, of_images) = (tags.len() as u64, images.len() as u64);
    html! {
        @if may_remove {
            (section("Remove only the tags", &html! {
                p { "The images stay until a retention rule deletes images without a tag." }
                (deletion_form(&tags, &format!("Remove {}", counted(of_tags, "tag"))))
            }))
        }
        @if may_delete {
            (section("Delete the images", &html! {
                p {
                    "Nobody can pull them any more, neither by another tag nor by digest. When they can no longer be "
                    "restored, what belongs to them goes as well, unless other images need it."
                }
                (deletion_form(&images, &format!("Delete {} with all tags", counted(of_images, "image"))))
            }))
        }
        // Without a leader, nobody may delete anything, and the top of the page says so.
        @if !may_remove && !may_delete && !call.registry.access.is_cut_off() {
            (notice(Tone::Warning, &html! {
                p { "You may not delete all of them. Writers remove tags, and maintainers delete images and immutable tags." }
            }))
        }
    }
}

/// The request that deletes what a reference names.
fn action(image: &ImageRef) -> Action {
    let repo = image.repo.clone();
    match &image.reference {
        Reference::Tag(tag) => Action::DeleteTag { repo, tag: tag.clone() },
        Reference::Digest(digest) => Action::DeleteManifest { repo, digest: *digest },
    }
}

fn deletion_form(images: &[(ImageRef, &ImageDetails)], label: &str) -> Html {
    let fields = html! {
        @for (image, details) in images {
            (hidden("image", &image.to_string()))
            (hidden("shown", &fingerprint(image, details)))
        }
        (remove(label))
    };
    form(DELETE, &fields)
}

/// Changes with what a deletion removes: the image of a tag, or the tags of an image.
fn fingerprint(image: &ImageRef, details: &ImageDetails) -> String {
    let text = match image.reference {
        Reference::Tag(_) => details.digest.to_string(),
        Reference::Digest(_) => details.tags.join(" "),
    };
    Digest::sha256_of(text.as_bytes()).to_string().chars().rev().take(FINGERPRINT_CHARS).collect()
}

/// `POST /ui/delete`: removes tags, and deletes images that are given by digest.
async fn delete(call: Arc<PageCall>) -> PageResult {
    let images = selected_images(&call.form)?;
    if images.is_empty() {
        return Ok(nothing_selected().with_status(StatusCode::BAD_REQUEST).into());
    }
    let mut outcomes: Vec<ImageOutcome<Html>> = Vec::new();
    let mut fingerprints = call.form.all("shown");
    for image in images {
        let outcome = match general_refusal(&outcomes) {
            Some(refusal) => Err(refusal.clone()),
            None => delete_image(&call.api, &image, fingerprints.next()).await,
        };
        outcomes.push((image, outcome));
    }
    let repos: BTreeSet<&str> =
        outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(image, _)| image.repo.as_str()).collect();
    let results = outcome_table("deleted", &outcomes)?;
    let content = html! {
        (results)
        @if !repos.is_empty() {
            (section("Undo", &html! {
                ul { @for name in &repos { li { a href=(trash(name)) { "Restore images and tags of " (name) } } } }
            }))
        }
        (back_to(repos.iter().copied()))
    };
    Ok(ConsolePage::new(TITLE, content).into())
}

/// `shown`: the fingerprint on the page that the person has confirmed, perhaps long after it was opened.
async fn delete_image(api: &ApiClient, image: &ImageRef, shown: Option<&str>) -> Result<Html, PageRefusal> {
    if let Some(shown) = shown
        && shown != fingerprint(image, &read_details(api, image).await?)
    {
        let reason = "its tags have changed since you opened the page; select it again to see what would be deleted";
        return Err(PageRefusal::new(StatusCode::CONFLICT, reason));
    }

    let target = format!("/v2/{}/manifests/{}", image.repo, image.reference);
    api.send(Method::DELETE, &target, &[], Bytes::new()).await?;
    Ok(html! {})
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ImageDetails, image_row, window_list};
    use maud::html;
    use portolan_oci::Digest;
    use portolan_registry::{PlatformReport, ReferrerReport};
    use std::collections::BTreeMap;

    #[test]
    fn a_row_names_what_goes_with_an_image() {
        let digest = Digest::sha256_of(b"x");
        let referrer = |signature| ReferrerReport {
            digest,
            artifact_type: None,
            signature,
            tag: None,
            bytes: 1,
            annotations: BTreeMap::new(),
        };
        let details = ImageDetails {
            repository: "a".to_owned(),
            digest,
            media_type: String::new(),
            artifact_type: None,
            subject: None,
            bytes: 1_500_000,
            pushed_at: String::new(),
            pulled_at: None,
            tags: vec!["latest".to_owned(), "v1".to_owned()],
            annotations: BTreeMap::new(),
            platforms: vec![PlatformReport { platform: "linux/amd64".to_owned(), digest, bytes: 1 }],
            layers: Vec::new(),
            config: None,
            referrers: vec![referrer(true), referrer(false), referrer(false)],
            verification: None,
            quarantine: None,
            truncated: false,
        };
        for (image, tags) in [("a:v1", "<code>latest</code>"), (&format!("a@{digest}"), "<code>latest, v1</code>")] {
            let row = image_row(&image.parse().unwrap(), &details);
            let html = html! { @for cell in &row { (cell) } }.into_string();
            for expected in [image, tags, "1.5 MB", "1 platform, 1 signature, 2 other attached manifests"] {
                assert!(html.contains(expected), "{expected}: {html}");
            }
        }
    }

    #[test]
    fn the_end_of_the_restore_window_is_a_date() {
        use portolan_units::time::DAY_MS;
        let html = window_list(&[("a".to_owned(), 7 * DAY_MS), ("b".to_owned(), 0)], DAY_MS).into_string();
        assert!(html.contains("1970-01-09 00:00 UTC (7 days)") && html.contains("cannot be restored"), "{html}");
    }
}
