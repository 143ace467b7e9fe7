//! `portolan tag ls` and `portolan tag rollback`.

use super::formatting::{counted, short_digest};
use super::image_query::ImageQuery;
use super::paged_report::{PagedReport, read_all};
use super::terminal::{Colour, paint, print_report, render_table, table};
use crate::cli::{TagListArgs, TagRollbackArgs, repo_prefix};
use crate::client::NodeClient;
use portolan_api::endpoints::past_tags::{READ_PAST_TAGS, ROLL_BACK_TAGS};
use portolan_oci::{Digest, Reference};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{ImageRef, PastTagReport, PastTagsReport};
use std::time::Duration;

/// Time limit of a rollback, which may change many tags.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(600);

/// Why a rollback has not done everything. The output has the details.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum RollbackError {
    #[error("number of tags that were not rolled back: {0}")]
    Incomplete(usize),
    #[error("{0} did not exist at that time, so it has not changed; delete the tag if you do not need it")]
    NewTag(String),
}

impl PagedReport for PastTagsReport {
    fn append(&mut self, page: Self) {
        self.tags.extend(page.tags);
        self.next = page.next;
    }

    fn take_next(&mut self) -> Option<String> {
        self.next.take()
    }
}

/// Lists the tags of a moment.
///
/// # Errors
/// Fails if the prefix is invalid, or the node refuses the request or does not answer.
pub async fn list(args: &TagListArgs) -> Result<(), CommandError> {
    let prefix = repo_prefix(&args.prefix)
        .map_err(|reason| CommandError::Usage(UsageError::Prefix { prefix: args.prefix.clone(), reason }))?;
    // To the node, a later moment than now stands for now, so the clock of this machine does not matter.
    let at = PastTagsReport::moment(args.at.unwrap_or(u64::MAX));
    let client = NodeClient::from_args(&args.query.server)?;
    let report = read_all(&client, &READ_PAST_TAGS, &[("at", &at), ("prefix", prefix.as_str())]).await?;
    Ok(print_report(&report, args.query.json, |report| render_list(report, args.at.is_some()))?)
}

/// Lets tags point to their manifests of an earlier moment.
///
/// # Errors
/// Fails if the reference is invalid, the node refuses the change or does not answer, or a tag cannot return.
pub async fn rollback(args: &TagRollbackArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::at_server(&args.target, &args.query.server)?;
    if query.has_moment() || matches!(query.image.reference, Reference::Digest(_)) {
        let reason = "give REPOSITORY:TAG, or REPOSITORY for all its tags".to_owned();
        return Err(CommandError::Usage(UsageError::ImageRef { reference: args.target.clone(), reason }));
    }
    let (has_tag, at, is_dry_run) = (names_tag(&args.target), PastTagsReport::moment(args.to), args.dry_run);
    let roll_back = async |client: &NodeClient, image: &ImageRef| {
        let subject = if has_tag { image.to_string() } else { image.repo.to_string() };
        let dry_run = is_dry_run.to_string();
        let mut parameters = vec![("image", subject.as_str()), ("at", &at), ("dry_run", &dry_run)];
        parameters.extend(args.override_reason.as_deref().map(|reason| ("override", reason)));
        client.call(&ROLL_BACK_TAGS, &parameters).within(ROLLBACK_TIMEOUT).await
    };
    let report = query.change(roll_back).await?;
    print_report(&report, args.query.json, |report| render_rollback(report, is_dry_run))?;
    check_complete(&report.data, has_tag).map_err(|error| CommandError::Recovery(Box::new(error)))
}

/// Whether a reference has a tag. The port of a host is none.
fn names_tag(reference: &str) -> bool {
    reference.rsplit('/').next().is_some_and(|name| name.contains(':'))
}

/// `has_tag`: the user has named a single tag.
fn check_complete(report: &PastTagsReport, has_tag: bool) -> Result<(), RollbackError> {
    match (report.tags.iter().filter(|tag| tag.error.is_some()).count(), report.newer.first()) {
        (0, Some(tag)) if has_tag => Err(RollbackError::NewTag(tag.clone())),
        (0, _) => Ok(()),
        (failed, _) => Err(RollbackError::Incomplete(failed)),
    }
}

fn render_list(report: &PastTagsReport, is_past: bool) -> String {
    if report.tags.is_empty() {
        return "no tags".to_owned();
    }
    let heads = ["TAG", "IMAGE", "SINCE THEN"];
    let mut rows = table(if is_past { &heads } else { &heads[..2] });
    for tag in &report.tags {
        let image = tag.digest.map_or_else(|| "-".to_owned(), |digest| digest.to_string());
        let change = is_past.then(|| change_since(tag));
        rows.add_row([full_name(tag), image].into_iter().chain(change));
    }
    render_table(&rows)
}

/// Describes what has happened to a tag since the moment.
fn change_since(tag: &PastTagReport) -> String {
    let change = match (tag.digest, tag.now) {
        (None, _) => return "the changes of that time are no longer stored".to_owned(),
        (Some(then), Some(now)) if then == now => return String::new(),
        (Some(_), now) => now.map_or_else(|| "deleted".to_owned(), |now| format!("moved to {}", short(Some(now)))),
    };
    match (tag.exists, tag.in_trash) {
        (true, false) => change,
        (true, true) => format!("{change}, the image is in the trash"),
        (false, _) => format!("{change}, the image was removed permanently"),
    }
}

fn render_rollback(report: &PastTagsReport, is_dry_run: bool) -> String {
    let (changed, failed): (Vec<_>, Vec<_>) = report.tags.iter().partition(|tag| tag.error.is_none());
    let mut text = String::new();
    if !changed.is_empty() {
        let mut rows = table(&["TAG", "FROM", "TO"]);
        for tag in &changed {
            rows.add_row([full_name(tag), short(tag.now), short(tag.digest)]);
        }
        text = format!("{}\n\n", render_table(&rows));
    }
    let (verb, end) = if is_dry_run { ("would change", "; nothing was changed") } else { ("changed", "") };
    text.push_str(&format!("{} {verb}{end}", counted(changed.len() as u64, "tag")));
    for tag in failed {
        let (label, reason) = (paint("failed:", Colour::Bad), tag.error.as_deref().unwrap_or_default());
        text.push_str(&format!("\n{label} {}: {reason}", full_name(tag)));
    }
    for warning in changed.iter().flat_map(|tag| &tag.warnings) {
        text.push_str(&format!("\nwarning: {warning}"));
    }
    for tag in &report.newer {
        text.push_str(&format!("\nkept: {tag} did not exist at that time"));
    }
    text
}

fn full_name(tag: &PastTagReport) -> String {
    format!("{}:{}", tag.repository, tag.tag)
}

fn short(digest: Option<Digest>) -> String {
    digest.map_or_else(|| "-".to_owned(), |digest| short_digest(&digest.to_string()).to_owned())
}

#[cfg(test)]
mod tests {
    use super::{RollbackError, check_complete, names_tag, render_list, render_rollback};
    use crate::commands::formatting::trimmed;
    use portolan_oci::Digest;
    use portolan_registry::{PastTagReport, PastTagsReport};

    fn tag(name: &str, then: &str, now: &str) -> PastTagReport {
        let digest = |text: &str| (!text.is_empty()).then(|| Digest::sha256_of(text.as_bytes()));
        PastTagReport {
            repository: "team/app".to_owned(),
            tag: name.to_owned(),
            digest: digest(then),
            now: digest(now),
            exists: !then.is_empty(),
            in_trash: false,
            error: None,
            warnings: Vec::new(),
        }
    }

    fn report(tags: Vec<PastTagReport>, newer: &[&str]) -> PastTagsReport {
        let newer = newer.iter().map(|tag| (*tag).to_owned()).collect();
        PastTagsReport { at: "2026-12-18T09:30:00.000Z".to_owned(), tags, newer, next: None }
    }

    #[test]
    fn a_list_says_what_has_happened_to_each_tag_since() {
        let [a, b] = ["a", "b"].map(|text| Digest::sha256_of(text.as_bytes()));
        let b_short = &b.to_string()[..19];
        let tags = vec![
            tag("v1", "a", "a"),
            tag("v2", "a", "b"),
            PastTagReport { in_trash: true, ..tag("v3", "a", "") },
            PastTagReport { exists: false, ..tag("v4", "a", "b") },
            tag("v5", "", "b"),
        ];
        let none = "-".to_owned() + &" ".repeat(70);
        let want = format!(
            "
 TAG          IMAGE                                                                    SINCE THEN
 team/app:v1  {a}
 team/app:v2  {a}  moved to {b_short}
 team/app:v3  {a}  deleted, the image is in the trash
 team/app:v4  {a}  moved to {b_short}, the image was removed permanently
 team/app:v5  {none}  the changes of that time are no longer stored"
        );
        assert_eq!(format!("\n{}", trimmed(&render_list(&report(tags, &[]), true))), want);
        let now = trimmed(&render_list(&report(vec![tag("v1", "a", "a")], &[]), false));
        assert_eq!(now, format!(" TAG          IMAGE\n team/app:v1  {a}"));
        assert_eq!(render_list(&report(Vec::new(), &[]), true), "no tags");
    }

    #[test]
    fn a_rollback_names_the_tags_that_have_not_returned() {
        let gone = PastTagReport { error: Some("its image was removed permanently".to_owned()), ..tag("v2", "a", "b") };
        let mixed = report(vec![tag("v1", "a", "b"), gone], &["team/app:v9"]);
        let [a, b] = ["a", "b"].map(|text| Digest::sha256_of(text.as_bytes()).to_string()[..19].to_owned());
        let want = format!(
            "
 TAG          FROM                 TO
 team/app:v1  {b}  {a}

1 tag changed
failed: team/app:v2: its image was removed permanently
kept: team/app:v9 did not exist at that time"
        );
        assert_eq!(format!("\n{}", trimmed(&render_rollback(&mixed, false))), want);
        let nothing = report(Vec::new(), &["team/app:v9"]);
        let text = render_rollback(&nothing, true);
        assert!(text.starts_with("0 tags would change; nothing was changed\nkept: "), "{text}");
        for (report, has_tag, expected) in [
            (&mixed, false, Err(RollbackError::Incomplete(1))),
            (&nothing, false, Ok(())),
            (&nothing, true, Err(RollbackError::NewTag("team/app:v9".to_owned()))),
            (&report(vec![tag("v1", "a", "b")], &[]), true, Ok(())),
        ] {
            assert_eq!(check_complete(report, has_tag), expected);
        }
    }

    #[test]
    fn a_port_is_no_tag() {
        for (reference, expected) in [
            ("team/app:v1", true),
            ("app:v1", true),
            ("localhost:5001/team/app:v1", true),
            ("localhost:5001/team/app", false),
            ("team/app", false),
        ] {
            assert_eq!(names_tag(reference), expected, "{reference}");
        }
    }
}
