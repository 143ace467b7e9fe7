//! `portolan image quarantine` and `portolan image quarantined`.

use super::downstream::warn_about_copies;
use super::formatting::{minute, prefix_label, short_digest};
use super::gates::VERIFY_TIMEOUT;
use super::image_query::ImageQuery;
use super::paged_report::{PagedReport, read_all};
use super::remaining::remaining_lines;
use super::terminal::{confirm, print_line, print_report, render_table, table};
use crate::cli::{BelowPrefixArgs, QuarantineArgs};
use crate::client::{NodeClient, ReportResponse};
use portolan_api::endpoints::quarantine::{LIFT_QUARANTINE, LIST_QUARANTINES, QUARANTINE_IMAGE};
use portolan_process::error::{CommandError, UnfinishedDeletion, UsageError};
use portolan_registry::ImageRef;
use portolan_registry::gates::{QuarantineChange, QuarantineRequest, QuarantinesReport};
use std::io::{self, IsTerminal};

impl PagedReport for QuarantinesReport {
    fn append(&mut self, page: Self) {
        self.quarantines.extend(page.quarantines);
        self.next = page.next;
    }

    fn take_next(&mut self) -> Option<String> {
        self.next.take().map(|digest| digest.to_string())
    }
}

/// Orders or lifts a quarantine. Fails if a node has not confirmed it, or if another repository still serves the image
/// although the user has named no prefix.
pub async fn run(args: &QuarantineArgs) -> Result<(), CommandError> {
    let asks = !args.yes && !args.lift;
    if asks && !io::stdin().is_terminal() {
        return Err(CommandError::Usage(UsageError::NeedsYes));
    }
    let mut query = ImageQuery::at_server(&args.image, &args.query.server)?;
    if asks {
        let preview = send(&mut query, args, true).await?.data;
        print_line(&render_images(&preview))?;
        if !confirm(&format!("Refuse all pulls of {}?", subject(&preview)))? {
            return Err(CommandError::NotApproved);
        }
        // The tag may have moved during the question.
        query.pin(&preview.quarantine.digest);
    }
    let report = send(&mut query, args, false).await?;
    print_report(&report, args.query.json, |change| render(change, args.lift, !asks))?;
    if let Some(line) = super::site::followers(report.data.sites).filter(|_| !args.query.json) {
        print_line(&line)?;
    }
    if !args.lift && report.data.images.is_empty() {
        eprintln!("warning: this quarantine covers no stored image; it applies once the digest is pushed or fetched");
    }
    if !args.lift && report.data.covers_cache {
        eprintln!(
            "warning: machines that use the cache as a mirror fall back to the original registry, and still get this \
             image, unless their files come from `portolan client-config --mirror … --no-fallback`"
        );
    }
    if !args.lift {
        let QuarantineChange { quarantine, images, truncated, .. } = &report.data;
        let repositories = Vec::from_iter(images.iter().filter(|_| !truncated).map(|image| image.repository.as_str()));
        warn_about_copies(&query.client, &quarantine.prefix, &repositories, "quarantine").await;
    }

    if args.prefix.is_none() && report.data.remaining.count() > 0 {
        return Err(UnfinishedDeletion::QuarantinedCopies.into());
    }
    if report.data.unconfirmed.is_empty() { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

async fn send(
    query: &mut ImageQuery,
    args: &QuarantineArgs,
    is_dry_run: bool,
) -> Result<ReportResponse<QuarantineChange>, CommandError> {
    let change = async |client: &NodeClient, image: &ImageRef| {
        let image = image.to_string();
        let mut parameters = vec![("image", image.as_str())];
        parameters.extend(args.prefix.as_ref().map(|prefix| ("below", prefix.as_str())));
        parameters.extend(is_dry_run.then_some(("dry_run", "true")));
        let request = match args.reason.clone() {
            Some(reason) => client.call(&QUARANTINE_IMAGE, &parameters).body(&QuarantineRequest { reason }),
            None => client.call(&LIFT_QUARANTINE, &parameters),
        };
        request.within(VERIFY_TIMEOUT).await
    };
    Ok(query.change(change).await?)
}

fn subject(QuarantineChange { quarantine, .. }: &QuarantineChange) -> String {
    match quarantine.prefix.as_str() {
        "" => format!("{} in all repositories", quarantine.digest),
        prefix => format!("{} in {prefix}", quarantine.digest),
    }
}

fn render_images(change: &QuarantineChange) -> String {
    if change.images.is_empty() {
        return "no repository there has this image now\n".to_owned();
    }
    let listed = |names: &[String]| if names.is_empty() { "-".to_owned() } else { names.join(",") };
    let mut rows = table(&["REPOSITORY", "IMAGE", "TAGS", "LAST PULL", "HOLDS"]);
    for image in &change.images {
        let pulled = image.pulled_at.as_deref().and_then(|at| at.get(..10)).unwrap_or("-");
        let digest = image.digest.to_string();
        rows.add_row([&image.repository, short_digest(&digest), &listed(&image.tags), pulled, &listed(&image.holds)]);
    }
    format!("{}\n{}", render_table(&rows), if change.truncated { "and more\n" } else { "" })
}

fn render(change: &QuarantineChange, is_lifted: bool, lists_images: bool) -> String {
    let images = if lists_images { render_images(change) + "\n" } else { String::new() };
    let (done, late) = if is_lifted { ("lifted the quarantine of", "refuse") } else { ("quarantined", "serve") };
    let nodes = match change.unconfirmed.join(", ") {
        names if names.is_empty() => "all nodes have confirmed".to_owned(),
        names => format!("no answer from {names}; they may {late} the image until they reach the leader"),
    };
    format!("{images}{done} {}\n{nodes}{}", subject(change), remaining_lines(&change.remaining))
}

/// Lists the quarantines.
pub async fn list(args: &BelowPrefixArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let report = read_all(&client, &LIST_QUARANTINES, &[("prefix", args.prefix.as_str())]).await?;
    Ok(print_report(&report, args.query.json, |report| {
        let mut rows = table(&["PREFIX", "IMAGE", "SINCE", "BY", "REASON"]);
        for one in &report.quarantines {
            rows.add_row([prefix_label(&one.prefix), &one.digest.to_string(), &minute(&one.at), &one.by, &one.reason]);
        }
        if report.quarantines.is_empty() { "no quarantines".to_owned() } else { render_table(&rows) }
    })?)
}
