//! The exceptions with which gates tolerate a finding of an image.

use super::subject::ShownImage;
use crate::console::address::{EXCEPTION, with_query};
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{Tone, field, form, hidden, notice, prefix_name, remove, section, submit, table};
use crate::console::principals::forms::{FormOutcome, changed, duration, invalid, required, unknown_form};
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::listed;
use crate::console::serve::PageResult;
use crate::console::times::time;
use maud::{Html, html};
use portolan_api::endpoints::gates::LIST_GATES;
use portolan_api::endpoints::scan::{LIST_EXCEPTIONS, READ_SCAN, REMOVE_EXCEPTION, SET_EXCEPTION};
use portolan_registry::RepoPrefix;
use portolan_registry::scanning::{ExceptionReport, ExceptionRequest};
use std::sync::Arc;

/// A vulnerability of an image, and the prefix that gets a new exception for it.
struct ExceptedFinding<'c> {
    image: ShownImage,
    id: &'c str,
    /// The shortest one that the person maintains, because an exception counts only for the gates at and below it.
    prefix: RepoPrefix,
}

impl<'c> ExceptedFinding<'c> {
    fn of(call: &'c PageCall) -> Result<Self, PageRefusal> {
        let image = ShownImage::of(call)?;
        let prefix = RepoPrefix::covering(&image.name.repo).into_iter().find(|prefix| call.maintains(prefix.as_str()));
        let prefix = prefix.ok_or_else(|| call.only_maintainers())?;
        let id = call.query.get("id").ok_or_else(|| invalid("the address lacks the id of a vulnerability"))?;
        Ok(Self { image, id, prefix })
    }

    fn address(&self) -> String {
        with_query(&self.image.address(EXCEPTION), &[("id", self.id)])
    }
}

/// `GET /ui/exception?image=&digest=&id=`.
pub(super) async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, &ExceptedFinding::of(&call)?, &FormOutcome::default()).await?.into())
}

/// `POST /ui/exception?image=&digest=&id=`. The field `change` says which form it is.
pub(super) async fn change(call: Arc<PageCall>) -> PageResult {
    let finding = ExceptedFinding::of(&call)?;
    let message = match call.entered("change") {
        "add" => add(&call, &finding).await,
        "remove" => {
            let name = ["prefix", "id", "only"].map(|key| (key, call.entered(key)));
            let removed = call.api.call(&REMOVE_EXCEPTION, &name).await;
            removed.map(|report| changed(&html! { p { "The exception for " (report.id) " is removed." } }, &[]))
        }
        _ => Err(unknown_form()),
    };
    Ok(page(&call, &finding, &FormOutcome::of(&call, message)?).await?.into())
}

async fn add(call: &PageCall, finding: &ExceptedFinding<'_>) -> Result<Html, PageRefusal> {
    let wanted = ExceptionRequest {
        reason: required(call, "reason", "Reason")?.to_owned(),
        for_ms: duration(call, "for", "Ends after")?.ok_or_else(|| invalid("Ends after: give a time, such as 30d"))?,
    };
    let only = required(call, "only", "Repositories")?;
    let name = [("prefix", finding.prefix.as_str()), ("id", finding.id), ("only", only)];
    let report = call.api.call(&SET_EXCEPTION, &name).body(&wanted).await?;

    Ok(changed(&html! { p { "The exception for " (report.id) " in " (only) " is saved." } }, &[]))
}

async fn page(
    call: &PageCall,
    finding: &ExceptedFinding<'_>,
    outcome: &FormOutcome,
) -> Result<ConsolePage, PageRefusal> {
    let repo = finding.image.repo();
    let scan = call.api.call(&READ_SCAN, &[("image", &finding.image.pinned())]).await?;
    let found = scan.findings.iter().find(|one| one.id == finding.id);
    let is_same =
        |id: &String| id.eq_ignore_ascii_case(finding.id) || found.is_some_and(|one| one.aliases.contains(id));

    let exceptions = call.api.call(&LIST_EXCEPTIONS, &[("prefix", finding.prefix.as_str())]).await?.exceptions;
    let current = exceptions.iter().filter(|exception| !exception.ended && is_same(&exception.id));
    let rows: Vec<_> = current.map(|exception| row(call, finding, exception)).collect();

    let own = outcome.of_form(call, "add");
    let hint = "The repository or prefix in which it counts. For a promotion, it has to cover the destination.";
    let fields = html! {
        (hidden("change", "add"))
        (field("Reason", "reason", own.value(call, "reason"), "Why the vulnerability does not matter here."))
        (field("Ends after", "for", own.entered(call, "for").unwrap_or("30d"), "At most 365d."))
        (field("Repositories", "only", own.entered(call, "only").unwrap_or(repo), hint))
        (submit("Add the exception"))
    };

    let content = html! {
        (finding.image.header("Exception"))
        @if let Some(found) = found { p { strong { (found.severity.to_string()) } " in " code { (found.package) } ": " (found.title) } }
        (gates_above(call, &finding.prefix).await?)
        @if !rows.is_empty() {
            (section("Exceptions", &table("Exceptions", &["Repositories", "Reason", "By", "Ends", "Change"], &rows)))
        }
        @if !call.registry.access.is_cut_off() { (section("New exception", &form(&finding.address(), &fields))) }
    };
    Ok(outcome.page(&format!("Exception for {}", finding.id), &content))
}

/// Names the gates for which an exception on this prefix does not count.
async fn gates_above(call: &PageCall, prefix: &RepoPrefix) -> Result<Html, PageRefusal> {
    let gates = call.api.call(&LIST_GATES, &[("prefix", prefix.as_str())]).await?.gates;
    let is_above = |text: &str| RepoPrefix::parse(text).is_ok_and(|other| other != *prefix && other.contains(prefix));
    let above = gates.iter().filter(|gate| gate.severity.is_some() && is_above(&gate.prefix));
    let names: Vec<&str> = above.map(|gate| prefix_name(&gate.prefix)).collect();

    let text = html! {
        p {
            "Your exceptions count for the gates at and below " (prefix_name(prefix.as_str())) ", but not for the gate of "
            (listed(&names)) ". Only the maintainers of that prefix and admins can add an exception for it."
        }
    };
    Ok(html! { @if !names.is_empty() { (notice(Tone::Warning, &text)) } })
}

fn row(call: &PageCall, finding: &ExceptedFinding<'_>, exception: &ExceptionReport) -> Vec<Html> {
    let only = exception.only.as_ref().unwrap_or(&exception.prefix);
    let name = [("prefix", exception.prefix.as_str()), ("id", &exception.id), ("only", only)];
    let fields = html! {
        (hidden("change", "remove"))
        @for (key, value) in name { (hidden(key, value)) }
        (remove("Remove"))
    };

    vec![
        html! { (prefix_name(only)) },
        html! { (exception.reason) },
        html! { (exception.by) },
        time(&exception.until, call.registry.now_ms()),
        html! { @if call.may_call(&REMOVE_EXCEPTION.route, &name) { (form(&finding.address(), &fields)) } @else { "–" } },
    ]
}
