//! A repository with its tags, or a folder of repositories. A name can be both.

use super::address::{DELETE, REPOS, repo, trash, with_query};
use super::artifacts::ArtifactKind;
use super::call::PageCall;
use super::charts::{PERIOD, SINCE, pulls_chart};
use super::client::non_empty;
use super::first_push::{first_push, in_empty_prefix};
use super::frame::ConsolePage;
use super::parts::{
    Tone, command, counted, cut, empty, field, filter, hidden, live_table, mark, next_page, notice, number, remove,
    section, select_all, select_row, short_digest, size, submit, tabs, unbroken,
};
use super::refusal::PageRefusal;
use super::repo_parts::{folder_table, header, image_link, is_in_use};
use super::serve::{PageResult, get_page, reasons};
use super::state::ConsoleState;
use super::times::time;
use super::{untagged, upstreams, withheld};
use crate::console::findings::summary_mark;
use crate::console::signatures::state_mark;
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::catalog::{READ_FOLDERS, READ_TAGS};
use portolan_api::endpoints::stats::{READ_STATS, READ_TREND};
use portolan_auth::Action;
use portolan_oci::{RepoName, Tag};
use portolan_registry::stats::StatsReport;
use portolan_registry::{CopyState, FoldersReport, OpenEnum, TagRegion, TagSummary, TagsReport};
use std::sync::Arc;

/// Number of tags on a page.
const TAGS: &str = "50";
/// Number of repositories on the page of a folder.
const FOLDERS: &str = "60";
/// Number of repositories on a page that has tags, too.
const FOLDERS_BESIDE_TAGS: usize = 10;
/// Number of platforms in a row.
const PLATFORMS: usize = 2;
/// Number of regions that have a mark of their own in a row.
const REGIONS: usize = 4;

/// The marks of a tag.
const THERE: &str = "there";
const ON_ITS_WAY: &str = "on its way";
const MISSING: &str = "missing";
const STREAMED: &str = "streamed";

/// The orders of the tags, with their names in addresses.
const ORDERS: [(&str, &str); 4] =
    [("", "Highest version"), ("pushed", "Last pushed"), ("size", "Largest"), ("pulled", "Last pulled")];

const COLUMNS: [&str; 8] = ["Tag", "Digest", "Content", "Size", "Pushed", "Pulls", "Last pull", "Copies"];

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(&format!("{REPOS}{{*name}}"), get_page(show))
}

/// What a page shows of a repository.
struct TagListQuery<'a> {
    name: &'a str,
    /// Part of the tags.
    text: &'a str,
    /// One of [`ORDERS`].
    sort: &'a str,
    /// End of the page before.
    after: &'a str,
}

impl TagListQuery<'_> {
    /// Whether the page begins with the first of all tags.
    const fn is_from_start(&self) -> bool {
        self.text.is_empty() && self.after.is_empty()
    }
}

/// `GET /ui/repos/NAME[?q=][&sort=][&after=][&below=]`. `after` continues the tags, `below` the list of repositories.
async fn show(call: Arc<PageCall>) -> PageResult {
    let name = call.below(REPOS);
    let [text, sort, after, below] =
        ["q", "sort", "after", "below"].map(|key| call.query.get(key).unwrap_or_default().trim());
    let query = TagListQuery { name: name.trim_end_matches('/'), text, sort, after };
    let (folders, tags) = tokio::try_join!(read_folders(&call, &query, below), read_tags(&call, &query))?;
    let origin = upstreams::origin(&call, query.name);
    let has_upstream = origin.is_some() && call.may_call(&READ_TAGS.route, &[("repo", query.name)]);
    let tags = match tags {
        // The API says why there is nothing. A cache has a page before its first pull, and a team before its first push.
        None if folders.is_none() && !has_upstream && !is_in_use(&call, query.name).await? => {
            Some(request_tags(&call, &query).await?)
        }
        tags => tags,
    };
    let (trend, pulls) = Box::pin(read_pulls(&call, &query, tags.is_some())).await;
    let list = match &tags {
        Some(report) if report.tags.is_empty() => no_tags(&call, &query).await,
        Some(report) => {
            tag_list(&query, report, pulls.as_ref(), (call.host(), call.registry.now_ms()), may_delete(&call, report))
        }
        None if folders.is_some() => html! {},
        None if has_upstream || call.registry.access.is_cut_off() => {
            html! { p { "This node knows no images with this name yet." } }
        }
        None => in_empty_prefix(&call, query.name).await,
    };
    let untagged = if tags.is_some() && query.is_from_start() {
        let first_ones = untagged::first_ones(&call, query.name).await;
        first_ones.unwrap_or_else(|refusal| notice(Tone::Warning, &reasons(&refusal)))
    } else {
        html! {}
    };
    let withheld = if has_upstream && query.is_from_start() {
        withheld::first_ones(&call, query.name).await
    } else {
        html! {}
    };
    let content = html! {
        (header(&call, query.name, REPOS))
        @if let Some(origin) = origin { p { "This is a " (origin) "." } }
        (trend)
        (list)
        (withheld)
        (untagged)
        @if let Some(folders) = folders { (folder_list(&call, query.name, folders, pulls.as_ref(), tags.is_some())) }
    };
    Ok(ConsolePage::new(query.name, content).into())
}

/// The trend of a repository or a folder, and the pulls of its tags or repositories. The page is useful without them.
async fn read_pulls(call: &PageCall, query: &TagListQuery<'_>, is_repository: bool) -> (Html, Option<StatsReport>) {
    let (mut chart, subject) = (html! {}, (if is_repository { "repo" } else { "prefix" }, query.name));
    if !call.may_call(&READ_TREND.route, &[subject]) {
        return (chart, None);
    }
    if query.is_from_start()
        && let Ok(trend) = call.api.call(&READ_TREND, &[subject, SINCE]).await
        && !trend.regions.is_empty()
    {
        chart = html! { div.card.trend { (pulls_chart(&trend)) } };
    }
    let grouping = if is_repository { "tag" } else { "repo" };
    (chart, call.api.call(&READ_STATS, &[subject, SINCE, ("by", grouping)]).await.ok())
}

/// Returns `None` if the report ends before the tag.
fn pulls_of(report: &StatsReport, reference: &str) -> Option<u64> {
    let has_all = !report.truncated || report.rows.last().is_some_and(|last| last.pulls == 0);
    report.rows.iter().find(|row| row.key == reference).map(|row| row.pulls).or(has_all.then_some(0))
}

async fn request_tags(call: &PageCall, query: &TagListQuery<'_>) -> Result<TagsReport, PageRefusal> {
    let parameters =
        [("repo", query.name), ("n", TAGS), ("q", query.text), ("sort", query.sort), ("after", query.after)];
    call.api.call(&READ_TAGS, &non_empty(&parameters)).await
}

/// Returns `None` if the name is only a folder, or if the person may only read repositories below it.
async fn read_tags(call: &PageCall, query: &TagListQuery<'_>) -> Result<Option<TagsReport>, PageRefusal> {
    if !call.may_call(&READ_TAGS.route, &[("repo", query.name)]) {
        return Ok(None);
    }
    if_known(request_tags(call, query).await)
}

/// Returns `None` if there are no repositories below. Later pages of the tags, and those with a filter, leave them out.
async fn read_folders(
    call: &PageCall,
    query: &TagListQuery<'_>,
    after: &str,
) -> Result<Option<FoldersReport>, PageRefusal> {
    if !query.is_from_start() {
        return Ok(None);
    }
    let parameters = non_empty(&[("prefix", query.name), ("n", FOLDERS), ("after", after)]);
    let report = if_known(call.api.call(&READ_FOLDERS, &parameters).await)?;
    Ok(report.filter(|report| !report.folders.is_empty()))
}

/// Leaves out a part of the page that does not exist, or that no leader can confirm. The other part may be known.
fn if_known<T>(report: Result<T, PageRefusal>) -> Result<Option<T>, PageRefusal> {
    match report {
        Err(refusal) if matches!(refusal.status, StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE) => Ok(None),
        report => report.map(Some),
    }
}

/// With `has_tags`, `pulls` is about the tags, and says nothing about this list.
fn folder_list(
    call: &PageCall,
    name: &str,
    report: FoldersReport,
    pulls: Option<&StatsReport>,
    has_tags: bool,
) -> Html {
    let FoldersReport { mut folders, mut next, .. } = report;
    if has_tags && folders.len() > FOLDERS_BESIDE_TAGS {
        folders.truncate(FOLDERS_BESIDE_TAGS);
        next = folders.last().map(|last| last.name.clone());
    }
    section(
        "Repositories below",
        &html! {
            (folder_table(&folders, pulls.filter(|_| !has_tags), |name| upstreams::origin(call, name)))
            @if let Some(next) = next {
                p { a href=(with_query(&repo(name), &[("below", &next)])) { "More repositories" } }
            }
        },
    )
}

async fn no_tags(call: &PageCall, query: &TagListQuery<'_>) -> Html {
    if query.is_from_start() {
        let deleted = html! { p { a href=(trash(query.name)) { "Show deleted images" } } };
        return empty("There are no tags.", &html! { (first_push(call, query.name).await) (deleted) });
    }
    let title = match query.text {
        "" => "There are no further tags.".to_owned(),
        text => format!("No tag contains “{text}”."),
    };
    empty(&title, &html! { p { a href=(repo(query.name)) { "Show all tags" } } })
}

/// Whether the person may delete the tags of the repository.
fn may_delete(call: &PageCall, report: &TagsReport) -> bool {
    let first: Option<(RepoName, Tag)> =
        report.tags.first().and_then(|first| Some((report.repository.parse().ok()?, first.tag.parse().ok()?)));
    first.is_some_and(|(repo, tag)| call.may(&Action::DeleteTag { repo, tag }))
}

fn tag_list(
    query: &TagListQuery<'_>,
    report: &TagsReport,
    pulls: Option<&StatsReport>,
    (host, now_ms): (&str, u64),
    may_delete: bool,
) -> Html {
    let rows: Vec<_> = report.tags.iter().map(|tag| tag_row(report, tag, pulls, (host, now_ms), may_delete)).collect();
    let tags = live_table("Tags", &COLUMNS, &rows);
    let address = repo(query.name);
    let orders = ORDERS
        .map(|(sort, text)| (text, with_query(&address, &[("q", query.text), ("sort", sort)]), sort == query.sort));
    html! {
        @if let Some(newest) = report.tags.first().filter(|_| query.is_from_start()) {
            @let name = format!("{host}/{}:{}", report.repository, newest.tag);
            (command(&ArtifactKind::of(newest.artifact_type.as_deref()).pull_command(&name, &newest.digest)))
        }
        @if !query.is_from_start() || report.next.is_some() {
            (filter(&address, &html! {
                (field("Part of the tag", "q", query.text, &counted(report.total, "tag")))
                @if !query.sort.is_empty() { (hidden("sort", query.sort)) }
                (submit("Filter tags"))
            }))
        }
        @if report.total > 1 { (tabs("Order of the tags", &orders)) }
        @if may_delete {
            (filter(DELETE, &html! { (select_all("image")) (tags) p { (remove("Delete selected tags…")) } }))
        } @else {
            (tags)
        }
        (legend(&report.tags))
        @if let Some(next) = &report.next {
            (next_page(&with_query(&address, &[("q", query.text), ("sort", query.sort), ("after", next)])))
        }
    }
}

/// A row with its id.
fn tag_row(
    report: &TagsReport,
    tag: &TagSummary,
    pulls: Option<&StatsReport>,
    (host, now_ms): (&str, u64),
    may_delete: bool,
) -> (String, Vec<Html>) {
    let reference = format!("{}:{}", report.repository, tag.tag);
    let name = html! {
        @if may_delete { (select_row("image", &reference)) " " }
        (image_link(host, &reference, &tag.tag, tag.artifact_type.as_deref(), &tag.digest))
        @if let Some(mark) = state_mark(&tag.signature_state, tag.signer.as_deref()) { " " (mark) }
        @if tag.quarantined { " " (mark(Tone::Bad, "quarantined")) }
        @if let Some(scan) = tag.scan.as_ref().filter(|_| tag.artifact_type.is_none()) { " " (summary_mark(scan)) }
    };
    let pulled = tag.pulled_at.as_ref().map_or_else(|| html! { "–" }, |at| time(at, now_ms));
    let pulls = pulls.and_then(|report| pulls_of(report, &reference));
    let cells = vec![
        name,
        short_digest(&tag.digest.to_string()),
        tag_content(tag),
        html! { (size(tag.bytes)) },
        time(&tag.pushed_at, now_ms),
        html! { @if let Some(pulls) = pulls { (number(pulls)) } @else { "–" } },
        pulled,
        copies(&tag.regions),
    ];
    (format!("tag-{}", tag.tag), cells)
}

fn tag_content(tag: &TagSummary) -> Html {
    if let Some(name) = ArtifactKind::of(tag.artifact_type.as_deref()).name() {
        return html! { (name) };
    }
    if let Some(found) = &tag.artifact_type {
        return html! { code { (cut(found)) } };
    }
    let more = tag.platforms.len().saturating_sub(PLATFORMS);
    let all = tag.platforms.join(", ");
    html! {
        div title=[(more > 0).then(|| cut(&all))] {
            @if tag.platforms.is_empty() { "–" }
            @for platform in tag.platforms.iter().take(PLATFORMS) { (unbroken(platform)) " " }
            @if more > 0 { "+" (more) }
        }
    }
}

/// The copies in each region, or a summary of them if there are many regions.
pub(crate) fn copies(regions: &[TagRegion]) -> Html {
    let states: Vec<_> = regions.iter().map(|region| (region.region.as_str(), copy_state(&region.copies))).collect();
    if states.len() <= REGIONS {
        return html! {
            @if states.is_empty() { "–" }
            @for (region, (tone, word)) in states { (region_mark(tone, region, &format!("{region}: {word}"))) " " }
        };
    }
    let count = |wanted: Tone| states.iter().filter(|(_, (tone, _))| *tone == wanted).count();
    let tone = [Tone::Bad, Tone::Busy].into_iter().find(|tone| count(*tone) > 0).unwrap_or(Tone::Good);
    let all = states.iter().map(|(region, (_, word))| format!("{region}: {word}")).collect::<Vec<_>>().join(", ");
    region_mark(tone, &format!("{} of {} regions", count(Tone::Good), states.len()), &all)
}

/// A mark whose state is a word for everybody who cannot see its symbol.
fn region_mark(tone: Tone, word: &str, meaning: &str) -> Html {
    html! { span role="img" aria-label=(meaning) title=(meaning) { (mark(tone, word)) } }
}

fn copy_state(copies: &OpenEnum<CopyState>) -> (Tone, &str) {
    match copies {
        OpenEnum::Known(CopyState::Complete) => (Tone::Good, THERE),
        OpenEnum::Known(CopyState::Arriving) => (Tone::Busy, ON_ITS_WAY),
        OpenEnum::Known(CopyState::Missing) => (Tone::Bad, MISSING),
        OpenEnum::Known(CopyState::Streamed) => (Tone::Idle, STREAMED),
        OpenEnum::Unknown(word) => (Tone::Idle, word.as_str()),
    }
}

/// What the marks mean.
fn legend(tags: &[TagSummary]) -> Html {
    let states = [(Tone::Good, THERE), (Tone::Busy, ON_ITS_WAY), (Tone::Bad, MISSING), (Tone::Idle, STREAMED)];
    let is_missing = |tag: &TagSummary| tag.regions.iter().any(|region| region.copies == CopyState::Missing);
    html! {
        p {
            "Pulls cover the last " (PERIOD) ". Copies in each region: "
            @for (tone, word) in states { (mark(tone, word)) " " }
        }
        @if tags.iter().any(is_missing) {
            p { "Of a missing image, a part has no copy in any region. Push the image again." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CopyState, OpenEnum, TagListQuery, TagRegion, TagSummary, TagsReport, copies, tag_list};
    use portolan_oci::Digest;
    use portolan_registry::gates::SignatureState;

    const HOSTILE: &str = "<script>alert(1)</script>";

    fn summary(tag: &str, artifact_type: Option<&str>, platforms: &[&str]) -> TagSummary {
        TagSummary {
            scan: None,
            tag: tag.to_owned(),
            digest: Digest::sha256_of(tag.as_bytes()),
            artifact_type: artifact_type.map(str::to_owned),
            platforms: platforms.iter().map(|&platform| platform.to_owned()).collect(),
            bytes: 1_500_000,
            pushed_at: "2025-11-21T11:20:31.999Z".to_owned(),
            pushed_by: HOSTILE.to_owned(),
            pulled_at: None,
            signatures: 1,
            signature_state: SignatureState::Unverified.into(),
            signer: None,
            quarantined: true,
            attached: 0,
            regions: regions(&[CopyState::Complete, CopyState::Missing]),
        }
    }

    fn regions(states: &[CopyState]) -> Vec<TagRegion> {
        let region = |(at, state): (usize, &CopyState)| TagRegion { region: format!("r{at}"), copies: (*state).into() };
        states.iter().enumerate().map(region).collect()
    }

    fn list(tags: Vec<TagSummary>, text: &str, may_delete: bool) -> String {
        let query = TagListQuery { name: "team/app", text, sort: "", after: "" };
        let report = TagsReport { repository: "team/app".to_owned(), total: 70, tags, next: Some("v1".to_owned()) };
        tag_list(&query, &report, None, ("eu.reg:5000", 0), may_delete).into_string()
    }

    #[test]
    fn the_list_begins_with_the_command_that_pulls_the_newest_tag() {
        let images =
            || vec![summary("v2", None, &["linux/amd64", "linux/arm64", "linux/arm/v7"]), summary("v1", None, &[])];
        let html = list(images(), "", false);
        for expected in [
            "docker pull eu.reg:5000/team/app:v2<",
            "data-copy=\"docker pull eu.reg:5000/team/app:v1\"",
            "<tr id=\"tag-v1\" role=\"row\" data-live>",
            "<a href=\"/ui/images/team/app:v1\">v1</a>",
            ">linux/arm64</code> +1</div>",
            "1.5 MB",
            "70 tags",
            "signature not verified",
            "quarantined",
            "Push the image again.",
            "href=\"/ui/repos/team/app?after=v1\"",
        ] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(!html.contains("/ui/delete"), "{html}");
        let html = list(images(), "v", true);
        assert!(!html.contains(">docker pull") && html.contains("?q=v&amp;after=v1\""), "{html}");
        assert!(html.contains("action=\"/ui/delete\"") && html.contains("value=\"team/app:v1\""), "{html}");
    }

    #[test]
    fn texts_of_clients_are_shown_as_text() {
        let html =
            list(vec![summary("javascript", Some(HOSTILE), &[]), summary("v1", None, &[HOSTILE])], HOSTILE, true);
        assert!(html.contains("<code>&lt;script&gt;alert(1)&lt;/script&gt;</code>"), "{html}");
        assert!(!html.contains("<script") && html.contains("oras pull eu.reg:5000/team/app:javascript"), "{html}");
    }

    #[test]
    fn copies_have_a_word_for_each_region_or_a_summary() {
        use CopyState::{Arriving, Complete, Missing, Streamed};
        let html = copies(&regions(&[Complete, Arriving, Missing, Streamed])).into_string();
        for expected in ["r0: there", "r1: on its way", "r2: missing", "r3: streamed"] {
            assert!(html.contains(&format!("aria-label=\"{expected}\"")), "{expected}: {html}");
        }
        for (states, class, text) in [
            ([Complete, Complete, Streamed, Complete, Complete], "mark good", "4 of 5 regions"),
            ([Complete, Arriving, Complete, Complete, Complete], "mark busy", "4 of 5 regions"),
            ([Missing, Arriving, Complete, Complete, Complete], "mark bad", "3 of 5 regions"),
        ] {
            let html = copies(&regions(&states)).into_string();
            assert!(html.contains(class) && html.contains(text) && html.contains("r4: there"), "{html}");
        }
        let newer = TagRegion { region: "r".to_owned(), copies: OpenEnum::Unknown("moving".to_owned()) };
        assert!(copies(&[newer]).into_string().contains("r: moving"));
    }
}
