//! Parts that the pages about repositories share, and what their forms have in common.

use super::address::{EVENTS, MEMBERS, REPOS, ROLES, SETTINGS, TRASH, WEBHOOKS, image, of_prefix, repo};
use super::artifacts::ArtifactKind;
use super::call::PageCall;
use super::parts::{Tone, copy_button, counted, crumbs, mark, notice, number, table, tabs};
use super::refusal::PageRefusal;
use super::serve::reasons;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::audit::READ_AUDIT;
use portolan_api::endpoints::catalog::READ_FOLDERS;
use portolan_api::endpoints::lifecycle::READ_LIFECYCLE;
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_api::endpoints::webhooks::READ_WEBHOOK_LOG;
use portolan_api::query::Query;
use portolan_oci::{Digest, ParseError};
use portolan_registry::stats::StatsReport;
use portolan_registry::{FolderSummary, ImageRef, RepoPrefix, Role};
use std::collections::BTreeMap;

/// Maximum number of images in a form.
const MOST_IMAGES: usize = 100;
/// Maximum number of names in a sentence.
const MOST_NAMES: usize = 10;
/// The API counts no further repositories below a folder.
const MOST_BELOW: u64 = 1_000;
/// Number of rows on a page about a prefix.
pub(crate) const ROWS: usize = 100;

/// What happened to an image of a form.
pub(crate) type ImageOutcome<T> = (ImageRef, Result<T, PageRefusal>);

/// The way to a repository or a folder, or to all repositories if the name is empty. `page`: the title of another page
/// about it.
pub(crate) fn path(name: &str, page: Option<&str>) -> Html {
    let ends = name.match_indices('/').map(|(end, _)| end).chain((!name.is_empty()).then_some(name.len()));
    let folders = ends.map(|end| (name[..end].rsplit('/').next().unwrap_or_default(), repo(&name[..end])));
    let first = [("Images", REPOS.to_owned())];
    let entries = first.into_iter().chain(folders).chain(page.map(|page| (page, String::new())));
    crumbs(&entries.collect::<Vec<_>>())
}

/// The way to a page about a repository or a folder, and the other pages about it that the person may open. `current`:
/// the beginning of the address of this one.
pub(crate) fn header(call: &PageCall, name: &str, current: &str) -> Html {
    let pages = [
        ("Images", REPOS, true),
        ("Members", MEMBERS, !name.is_empty() && sees_members(call, name)),
        ("Events", EVENTS, call.is_signed_in()),
        ("Deleted images", TRASH, true),
        ("Webhooks", WEBHOOKS, sees_webhooks(call, name)),
        ("Settings", SETTINGS, call.may_call(&READ_LIFECYCLE.route, &[("prefix", name)])),
    ];
    let shown = pages.into_iter().filter(|(.., is_shown)| *is_shown);
    let entries: Vec<_> = shown.map(|(text, page, _)| (text, of_prefix(page, name), page == current)).collect();

    html! {
        @if !name.is_empty() { (path(name, None)) }
        (tabs("Pages about these repositories", &entries))
    }
}

/// Whether the person sees all roles and robots of a prefix.
pub(crate) fn sees_members(call: &PageCall, prefix: &str) -> bool {
    call.maintains(prefix) || call.may_call(&READ_AUDIT.route, &[])
}

/// Whether the person sees the webhooks of a prefix.
pub(crate) fn sees_webhooks(call: &PageCall, prefix: &str) -> bool {
    call.may_call(&READ_WEBHOOK_LOG.route, &[("prefix", prefix), ("name", "any")])
}

/// The prefixes on which the person has a role, also through a group, each with the highest one. Without the empty
/// prefix, which is no team.
pub(crate) async fn own_teams(call: &PageCall) -> Result<BTreeMap<RepoPrefix, Role>, PageRefusal> {
    let mut teams = BTreeMap::new();
    for role in [Role::Reader, Role::Writer, Role::Maintainer] {
        let prefixes = call.registry.principals.prefixes_with(&call.identity, role).await.map_err(|error| {
            tracing::warn!(%error, "cannot read the roles for a page of the console");
            PageRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "cannot read your roles; retry later")
        })?;
        teams.extend(prefixes.into_iter().filter(|prefix| !prefix.as_str().is_empty()).map(|prefix| (prefix, role)));
    }
    Ok(teams)
}

/// Links to the pages of these teams.
pub(crate) fn team_links(teams: &BTreeMap<RepoPrefix, Role>) -> Html {
    html! {
        @if !teams.is_empty() {
            ul.teams {
                @for (prefix, role) in teams.iter().take(ROWS) {
                    li { a href=(repo(prefix.as_str())) { (prefix.as_str()) } " " small { (role.name()) } }
                }
                @if teams.len() > ROWS { li { a href=(ROLES) { (teams.len() - ROWS) " more" } } }
            }
        }
    }
}

/// Whether a name has a page although it is no repository: somebody has a role there, or there are images below it,
/// perhaps only deleted ones.
pub(crate) async fn is_in_use(call: &PageCall, name: &str) -> Result<bool, PageRefusal> {
    let Ok(prefix) = RepoPrefix::parse(name) else { return Ok(false) };
    if own_teams(call).await?.keys().any(|own| own.contains(&prefix)) {
        return Ok(true);
    }

    for trash in ["false", "true"] {
        let page = call.api.call(&READ_FOLDERS, &[("prefix", name), ("trash", trash), ("n", "1")]).await?;
        if !page.folders.is_empty() || page.next.is_some() {
            return Ok(true);
        }
    }
    let may_list = call.may_call(&LIST_ROLES.route, &[]);
    Ok(may_list && !call.api.call(&LIST_ROLES, &[("prefix", name), ("n", "1")]).await?.grants.is_empty())
}

/// The type of an event in words.
pub(crate) fn event_name(kind: &str) -> &str {
    match kind {
        "image.pushed" => "Tag pushed",
        "image.replicated" => "Image replicated",
        "tag.deleted" => "Tag removed",
        "manifest.pushed" => "Pushed without a tag",
        "manifest.deleted" => "Image deleted",
        "artifact.attached" => "Signature or SBOM attached",
        "quarantine.changed" => "Quarantine changed",
        "scan.finished" => "Scan finished",
        "cluster.recovered" => "Cluster recovered",
        "upstream" => "Also for images that caches fetch",
        other => other,
    }
}

/// Folders and repositories with links to them. `pulls`: a report by repository. `origin`: the upstream of a name.
pub(crate) fn folder_table(
    folders: &[FolderSummary],
    pulls: Option<&StatsReport>,
    origin: impl Fn(&str) -> Option<Html>,
) -> Html {
    // The sums of a truncated report would be too low.
    let pulls = pulls.filter(|report| !report.truncated);
    let row = |folder: &FolderSummary| {
        let link = html! { a href=(repo(&folder.name)) { (folder.name) } };
        let contents =
            html! { (folder_contents(folder)) @if let Some(origin) = origin(&folder.name) { "; " (origin) } };
        let mut cells = vec![link, contents];
        cells.extend(pulls.map(|report| html! { (number(folder_pulls(report, &folder.name))) }));
        cells
    };
    let columns: &[&str] = if pulls.is_some() { &["Name", "Contents", "Pulls"] } else { &["Name", "Contents"] };
    table("Repositories", columns, &folders.iter().map(row).collect::<Vec<_>>())
}

/// The pulls of a repository and of those below it.
fn folder_pulls(report: &StatsReport, name: &str) -> u64 {
    let is_inside = |key: &str| key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    report.rows.iter().filter(|row| is_inside(&row.key)).map(|row| row.pulls).sum()
}

fn folder_contents(folder: &FolderSummary) -> String {
    let more = if folder.below >= MOST_BELOW { "at least " } else { "" };
    let below = format!("{more}{}", counted(folder.below, "repository"));
    match (folder.is_repository, folder.below) {
        (true, 0) => "images".to_owned(),
        (true, _) => format!("images, and {below} below"),
        (false, _) => below,
    }
}

/// A link to an image, and a button that copies the command that pulls it.
pub(crate) fn image_link(
    host: &str,
    reference: &str,
    text: &str,
    artifact_type: Option<&str>,
    digest: &Digest,
) -> Html {
    let command = ArtifactKind::of(artifact_type).pull_command(&format!("{host}/{reference}"), digest);
    html! { a href=(image(reference)) { (text) } " " span.copy { (copy_button(&command)) } }
}

/// Names separated by commas. Of many, only the first ones.
pub(crate) fn listed<T: AsRef<str>>(names: &[T]) -> String {
    let shown: Vec<&str> = names.iter().take(MOST_NAMES).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(MOST_NAMES) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The images in the fields `image` of a form or an address.
pub(crate) fn selected_images(fields: &Query) -> Result<Vec<ImageRef>, PageRefusal> {
    let invalid = |reason: String| PageRefusal::new(StatusCode::BAD_REQUEST, reason);
    let images: Result<Vec<ImageRef>, ParseError> = fields.all("image").map(str::parse).collect();
    let images = images.map_err(|error| invalid(error.to_string()))?;
    match images.len() {
        ..=MOST_IMAGES => Ok(images),
        many => Err(invalid(format!("{many} images are selected; select at most {MOST_IMAGES}"))),
    }
}

/// The refusal that all further images of a form would get as well, each perhaps after a long wait: nobody has signed
/// in, or the cluster has no leader.
pub(crate) fn general_refusal<T>(outcomes: &[ImageOutcome<T>]) -> Option<&PageRefusal> {
    let (_, last) = outcomes.last()?;
    let is_general =
        |refusal: &&PageRefusal| matches!(refusal.status, StatusCode::UNAUTHORIZED | StatusCode::SERVICE_UNAVAILABLE);
    last.as_ref().err().filter(is_general)
}

/// What a form has done with each image. `done`: the word for success, such as `deleted`. Fails if the form could not
/// change anything for a general reason.
pub(crate) fn outcome_table(done: &str, outcomes: &[ImageOutcome<Html>]) -> Result<Html, PageRefusal> {
    if let Some(refusal) = general_refusal(&outcomes[..outcomes.len().min(1)]) {
        return Err(refusal.clone());
    }
    let successes = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).count();
    let tone = if successes == outcomes.len() { Tone::Good } else { Tone::Bad };
    let row = |(image, outcome): &ImageOutcome<Html>| {
        let outcome = match outcome {
            Ok(details) => html! { (mark(Tone::Good, done)) " " (details) },
            Err(refusal) => html! { (mark(Tone::Bad, &format!("not {done}"))) (reasons(refusal)) },
        };
        vec![html! { (image.to_string()) }, outcome]
    };
    Ok(html! {
        (notice(tone, &html! { p { (successes) " of " (outcomes.len()) " " (done) } }))
        (table("Result", &["Image", "Result"], &outcomes.iter().map(row).collect::<Vec<_>>()))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Digest, FolderSummary, Html, ImageOutcome, MOST_IMAGES, PageRefusal, Query, StatusCode, folder_contents,
        folder_table, general_refusal, html, image_link, listed, outcome_table, path, selected_images,
    };
    use portolan_registry::stats::{StatsEntry, StatsReport};

    #[test]
    fn a_folder_has_the_pulls_of_its_repositories_if_all_are_known() {
        let rows = [("team/app", 1_000), ("team/apple", 20), ("team/app/db", 3)].map(|(key, pulls)| StatsEntry {
            key: key.to_owned(),
            pulls,
            ..StatsEntry::default()
        });
        let folders = [FolderSummary { name: "team/app".to_owned(), is_repository: true, below: 1 }];
        let mut report = StatsReport { rows: rows.into(), truncated: false };
        let html = folder_table(&folders, Some(&report), |_| None).into_string();
        assert!(html.contains("\"Pulls\"><div>1,003<"), "{html}");
        report.truncated = true;
        assert!(!folder_table(&folders, Some(&report), |_| None).into_string().contains("Pulls"));
    }

    #[test]
    fn the_way_to_a_page_has_a_link_to_each_folder() {
        let html = path("team/app", Some("Deleted images")).into_string();
        for expected in [
            "<a href=\"/ui/repos/\">Images</a>",
            "<a href=\"/ui/repos/team\">team</a>",
            "<a href=\"/ui/repos/team/app\">app</a>",
            "<span aria-current=\"page\">Deleted images</span>",
        ] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(path("team/app", None).into_string().contains("<span aria-current=\"page\">app</span>"));
        assert_eq!(path("", Some("Settings")).into_string().matches("<li>").count(), 2);
    }

    #[test]
    fn a_folder_says_what_it_contains() {
        for (is_repository, below, expected) in [
            (true, 0, "images"),
            (true, 1, "images, and 1 repository below"),
            (false, 2, "2 repositories"),
            (false, 1_000, "at least 1,000 repositories"),
        ] {
            let folder = FolderSummary { name: "team".to_owned(), is_repository, below };
            assert_eq!(folder_contents(&folder), expected);
        }
    }

    #[test]
    fn the_button_beside_an_image_copies_the_command_that_pulls_it() {
        for (artifact_type, expected) in [(None, "docker pull eu.reg/a:v1"), (Some("x/y"), "oras pull eu.reg/a:v1")] {
            let html = image_link("eu.reg", "a:v1", "v1", artifact_type, &Digest::sha256_of(b"x")).into_string();
            assert!(html.contains("href=\"/ui/images/a:v1\">v1</a>"), "{html}");
            assert!(html.contains(&format!("data-copy=\"{expected}\"")), "{html}");
        }
    }

    #[test]
    fn long_lists_are_cut() {
        assert_eq!(listed(&["a", "b"]), "a, b");
        assert!(listed(&["a"; 15]).ends_with("a, a and 5 more"));
    }

    #[test]
    fn a_form_selects_a_limited_number_of_valid_images() {
        let selected = |text: &str| selected_images(&Query::parse(text)).map(|images| images.len());
        assert_eq!(selected("image=team%2Fapp%3Av1&image=b@sha256:zz").unwrap_err().status, StatusCode::BAD_REQUEST);
        assert_eq!(selected("image=team%2Fapp%3Av1&other=%3Cb%3E&image=b"), Ok(2));
        assert_eq!(selected(&"image=a&".repeat(MOST_IMAGES)), Ok(MOST_IMAGES));
        let refusal = selected(&"image=a&".repeat(MOST_IMAGES + 1)).unwrap_err();
        assert_eq!(refusal.message, "101 images are selected; select at most 100");
    }

    #[test]
    fn each_image_has_its_own_result() {
        let outcome = |status| -> ImageOutcome<Html> {
            ("a:v1".parse().unwrap(), Err(PageRefusal::new(status, "held as <prod>")))
        };
        let done = || -> ImageOutcome<Html> { ("b:v1".parse().unwrap(), Ok(html! {})) };
        let html = outcome_table("deleted", &[outcome(StatusCode::METHOD_NOT_ALLOWED), done()]).unwrap().into_string();
        for expected in ["1 of 2 deleted", "not deleted", "held as &lt;prod&gt;", "b:v1"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        let without_leader = StatusCode::SERVICE_UNAVAILABLE;
        assert!(general_refusal(&[done(), outcome(without_leader)]).is_some());
        assert!(general_refusal(&[done(), outcome(StatusCode::NOT_FOUND)]).is_none());
        assert_eq!(outcome_table("deleted", &[outcome(without_leader)]).unwrap_err().status, without_leader);
    }
}
