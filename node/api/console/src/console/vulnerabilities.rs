//! The search for the images with a vulnerability or a package, the exceptions, and the download of SBOMs.

use crate::console::address::{self, SBOM, VULNERABILITIES, with_query};
use crate::console::call::PageCall;
use crate::console::findings::{NAME_CHARS, id_link};
use crate::console::frame::ConsolePage;
use crate::console::parts::{
    Tone, command, counted, cut_after, empty, field, filter, mark, next_page, notice, section, short_digest, submit,
    table,
};
use crate::console::refusal::PageRefusal;
use crate::console::serve::{PageReply, PageResult, get_page};
use crate::console::state::{ConsoleSection, ConsoleState};
use crate::console::times::time;
use axum::Router;
use bytes::Bytes;
use http::Method;
use maud::{Html, html};
use portolan_api::endpoints::scan::{FIND_IMAGES, LIST_EXCEPTIONS, READ_SBOM, READ_SCANNING};
use portolan_registry::scanning::{ExceptionReport, FoundImage, ScanSearchReport, ScanningReport};
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "Vulnerabilities", address: VULNERABILITIES, needs: None };

const RESULTS: &str = "100";
/// Number of tags or packages in a cell, and of exceptions on the page.
const LISTED: usize = 5;
const EXCEPTIONS: usize = 200;
/// The beginnings of the ids in the database of Trivy.
const ID_PREFIXES: [&str; 14] = [
    "CVE-",
    "GHSA-",
    "DSA-",
    "DLA-",
    "TEMP-",
    "RHSA-",
    "ELSA-",
    "ALAS",
    "SUSE-",
    "OPENSUSE-",
    "GO-2",
    "RUSTSEC-",
    "NSWG-",
    "PYSEC-",
];

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(VULNERABILITIES, get_page(show)).route(SBOM, get_page(download))
}

/// `GET /ui/vulnerabilities[?q=[&after=]]`
async fn show(call: Arc<PageCall>) -> PageResult {
    let text = call.query.get("q").unwrap_or_default().trim();
    let exceptions = call.api.call(&LIST_EXCEPTIONS, &[]).await?.exceptions;
    let now_ms = call.registry.now_ms();
    let main = if text.is_empty() {
        status(&call.api.call(&READ_SCANNING, &[]).await?, now_ms)
    } else {
        search(&call, text).await?
    };
    let rows: Vec<_> = exceptions.iter().take(EXCEPTIONS).map(|one| exception(one, now_ms)).collect();
    let content = html! {
        (filter(VULNERABILITIES, &html! {
            (field("Vulnerability or package", "q", text, "Such as CVE-2021-44228, openssl or log4j-core@2.14*"))
            (submit("Find images"))
        }))
        (main)
        @if !rows.is_empty() {
            (section("Exceptions", &html! {
                (table("Exceptions", &["Vulnerability", "Gates", "Ends", "By", "Reason"], &rows))
                @if exceptions.len() > EXCEPTIONS { p { "There are more:" } (command("portolan scan exception ls")) }
            }))
        }
    };
    Ok(ConsolePage::new("Vulnerabilities", content).into())
}

fn status(report: &ScanningReport, now_ms: u64) -> Html {
    if !report.enabled {
        let advice =
            html! { p { "An operator can enable it:" } (command("portolan scan enable --database tools/trivy-db:2")) };
        return empty("Scanning is not enabled.", &advice);
    }
    let counts: Vec<String> =
        report.images.iter().map(|(state, count)| format!("{count} {}", state.replace("no-", "without "))).collect();
    html! {
        @for text in report.problems.iter().chain(&report.warnings) { (notice(Tone::Warning, &html! { p { (text) } })) }
        p {
            @if !counts.is_empty() { "Images: " (counts.join(", ")) ". " }
            @if let Some(used) = &report.database { "The database was built " (time(&used.updated_at, now_ms)) "." }
        }
    }
}

async fn search(call: &PageCall, text: &str) -> Result<Html, PageRefusal> {
    let upper = text.to_ascii_uppercase();
    let is_id = ID_PREFIXES.iter().any(|start| upper.starts_with(start))
        && text.contains(|one: char| one.is_ascii_digit() || upper.starts_with("GHSA-"))
        && !text.contains(['@', '*', '/', ' ']);
    let after = call.query.get("after").unwrap_or_default();
    let parameters = [(if is_id { "cve" } else { "package" }, text), ("n", RESULTS), ("after", after)];
    let ScanSearchReport { images, not_scanned, unchecked, out_of_scope, next } =
        call.api.call(&FIND_IMAGES, &parameters).await?;
    let rows: Vec<_> = images.iter().map(result).collect();
    let (what, part) = (
        if is_id { "vulnerability" } else { "package" },
        if next.is_some() || !after.is_empty() { " on this page" } else { "" },
    );
    Ok(html! {
        @if unchecked > 0 {
            (notice(Tone::Warning, &html! {
                p { "Without packages, or with an unchecked operating system" (part) ": " (counted(unchecked, "image")) "." }
            }))
        }
        @if not_scanned > unchecked {
            (notice(Tone::Warning, &html! {
                p { "Not scanned with the current database" (part) ": " (counted(not_scanned - unchecked, "image")) ". The result may be incomplete." }
            }))
        }
        @if rows.is_empty() {
            (empty(&format!("No scanned image{part} has the {what} “{text}”."), &html! {}))
        } @else {
            (table("Images", &["Repository", "Image", "Packages", "Pulled in", "Holds"], &rows))
        }
        @if out_of_scope > 0 { p { "Not scanned, because excluded or unused: " (counted(out_of_scope, "image")) "." } }
        @if let Some(next) = next { (next_page(&with_query(VULNERABILITIES, &[("q", text), ("after", &next)]))) }
    })
}

fn result(image: &FoundImage) -> Vec<Html> {
    let more = |count: usize| html! { @if count > LISTED { "+" (count - LISTED) } };
    let digest = image.digest.to_string();
    vec![
        html! { a href=(address::repo(&image.repo)) { (image.repo) } },
        html! {
            @for tag in image.tags.iter().take(LISTED) { a href=(address::image(&format!("{}:{tag}", image.repo))) { (tag) } " " }
            @if image.tags.is_empty() { a href=(address::image(&format!("{}@{digest}", image.repo))) { (short_digest(&digest)) } }
            (more(image.tags.len()))
        },
        html! {
            @for one in image.packages.iter().take(LISTED) {
                div { code { (cut_after(&one.name, NAME_CHARS)) } " " (cut_after(&one.version, NAME_CHARS)) }
            }
            (more(image.packages.len()))
        },
        html! { @for pull in &image.pulled { div { (pull.region) " (" (pull.day) ")" } } @if image.pulled.is_empty() { "–" } },
        html! { @if image.holds.is_empty() { "–" } @else { (image.holds.join(", ")) } },
    ]
}

fn exception(one: &ExceptionReport, now_ms: u64) -> Vec<Html> {
    vec![
        id_link(&one.id),
        html! {
            @if one.prefix.is_empty() { "all" } @else { (one.prefix) }
            @if let Some(only) = &one.only { ", only for " (only) }
        },
        html! { @if one.ended { (mark(Tone::Idle, "ended")) " " } (time(&one.until, now_ms)) },
        html! { (one.by) },
        html! { (one.reason) },
    ]
}

/// `GET /ui/sbom?image=REF`
async fn download(call: Arc<PageCall>) -> PageResult {
    let target = READ_SBOM.route.target(&[("image", call.query.get("image").unwrap_or_default())]);
    let bytes = call.api.send(Method::GET, &target, &[], Bytes::new()).await?.body;
    Ok(PageReply::Download { name: "sbom.cdx.json", bytes })
}
