//! `portolan tag`: the history of a tag.

use super::image_query::ImageQuery;
use super::terminal::{Colour, align_right, paint, print_report, render_table, table};
use crate::cli::TagHistoryArgs;
use portolan_api::endpoints::history::READ_HISTORY;
use portolan_oci::Reference;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{TagHistory, TagMove};

/// Prints the changes of a tag.
///
/// # Errors
/// Fails if the tag never existed, or the node does not answer.
pub async fn history(args: &TagHistoryArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::new(&args.tag, &args.query)?;
    if matches!(query.image.reference, Reference::Digest(_)) {
        return Err(CommandError::Usage(UsageError::TagRef { reference: args.tag.clone() }));
    }
    if query.has_moment() {
        let reason = "the history shows all changes; leave out the time".to_owned();
        return Err(CommandError::Usage(UsageError::ImageRef { reference: args.tag.clone(), reason }));
    }
    let report = query.run(async |client, image| client.call(&READ_HISTORY, &[("image", &image.to_string())]).await);
    Ok(print_report(&report.await?, args.query.json, render)?)
}

fn render(history: &TagHistory) -> String {
    let suffix = match history.moves.first().map(|newest| newest.digest) {
        Some(None) => "   deleted",
        _ => "",
    };
    let mut rows = table(&["REVISION", "WHEN", "DIGEST", "BY", ""]);
    for (index, change) in history.moves.iter().enumerate() {
        rows.add_row(row(change, index == 0));
    }
    align_right(&mut rows, [0]);
    let mut text = format!("{}:{}{suffix}\n\n{}", history.repository, history.tag, render_table(&rows));
    if history.truncated {
        text.push_str(&format!("\n\n{} {}", paint("note:", Colour::Strong), purged_changes(history)));
    }
    text
}

/// Renders one change, and marks the current digest.
fn row(change: &TagMove, is_newest: bool) -> [String; 5] {
    let current = if is_newest && change.digest.is_some() { "current" } else { "" };
    [
        change.revision.to_string(),
        format_time(&change.at),
        change.digest.map_or_else(|| "(deleted)".to_owned(), |digest| digest.to_string()),
        change.by.clone(),
        current.to_owned(),
    ]
}

/// Describes the changes that are no longer stored. Revisions have no gaps, so the oldest stored one gives their
/// number.
fn purged_changes(history: &TagHistory) -> String {
    match history.moves.last().map_or(0, |oldest| oldest.revision.saturating_sub(1)) {
        1 => "1 older change is no longer stored".to_owned(),
        moves => format!("{moves} older changes are no longer stored"),
    }
}

/// Renders a time stamp to the second. A text that is not a time stamp stays as it is.
fn format_time(at: &str) -> String {
    let Some((date, time)) = at.strip_suffix('Z').and_then(|at| at.split_once('T')) else { return at.to_owned() };
    let seconds = time.split_once('.').map_or(time, |(seconds, _)| seconds);
    format!("{date} {seconds} UTC")
}

#[cfg(test)]
mod tests {
    use super::{format_time, render};
    use crate::commands::formatting::trimmed;
    use portolan_oci::Digest;
    use portolan_registry::{TagHistory, TagMove};

    fn change(revision: u64, digest: Option<Digest>, by: &str) -> TagMove {
        TagMove { revision, digest, by: by.to_owned(), at: format!("2025-11-21T11:20:{revision:02}.999Z") }
    }

    fn history(moves: Vec<TagMove>, truncated: bool) -> TagHistory {
        TagHistory { repository: "team/app".to_owned(), tag: "v1".to_owned(), moves, truncated }
    }

    #[test]
    fn each_change_is_a_row_and_the_current_one_is_marked() {
        let digest = Digest::sha256_of(b"x");
        let changes =
            vec![change(10, Some(digest), "admin"), change(9, None, "anonymous"), change(8, Some(digest), "anonymous")];
        let want = format!(
            "\
team/app:v1

 REVISION  WHEN                     DIGEST                                                                   BY
       10  2025-11-21 11:20:10 UTC  {digest}  admin      current
        9  2025-11-21 11:20:09 UTC  (deleted)                                                                anonymous
        8  2025-11-21 11:20:08 UTC  {digest}  anonymous

note: 7 older changes are no longer stored"
        );
        assert_eq!(trimmed(&render(&history(changes, true))), want);
    }

    #[test]
    fn a_deleted_tag_has_no_current_change() {
        let changes = vec![change(2, None, "anonymous"), change(1, Some(Digest::sha256_of(b"x")), "anonymous")];
        let text = render(&history(changes, false));
        assert!(text.starts_with("team/app:v1   deleted\n"), "{text}");
        assert!(!text.contains("current") && !text.contains("stored"), "{text}");
        let text = render(&history(vec![change(2, None, "anonymous")], true));
        assert!(text.ends_with("note: 1 older change is no longer stored"), "{text}");
    }

    #[test]
    fn timestamps_are_shown_in_seconds_and_other_texts_unchanged() {
        for (at, want) in [
            ("2025-11-21T11:20:31.999Z", "2025-11-21 11:20:31 UTC"),
            ("2025-11-21T11:20:31Z", "2025-11-21 11:20:31 UTC"),
            ("2025-11-21T11:20:31+01:00", "2025-11-21T11:20:31+01:00"),
            ("soon", "soon"),
            ("", ""),
        ] {
            assert_eq!(format_time(at), want);
        }
    }
}
