//! Shows what retention rules decide about images. Pure.

use super::formatting::{counted, day, distance, distance_in_days, short_digest};
use super::terminal::{Colour, paint, render_table, table};
use portolan_registry::{RetentionReport, TagRetention};

/// Renders a row for each tag, and one for the images without a tag. The tags of `repo` have no repository before their
/// name. `more`: how to see further tags.
pub(super) fn render_verdicts(report: &RetentionReport, repo: &str, more: &str, now_ms: u64) -> String {
    if report.tags.is_empty() && report.untagged_images == 0 {
        return "no tags".to_owned();
    }
    let mut rows = table(&["TAG", "IMAGE", "PUSHED", "PULLED", "EXPIRES", "REASON"]);
    for tag in &report.tags {
        rows.add_row(row(tag, repo, now_ms));
    }
    if report.untagged_images > 0 {
        let images = counted(report.untagged_images, "image");
        rows.add_row(["(untagged)", images.as_str(), "", "", "now", "untagged"]);
    }
    let mut text = render_table(&rows);
    if report.truncated {
        text.push_str(&format!("\nFurther tags are not listed; {more}."));
    }
    for repository in &report.emptied_repositories {
        text.push_str(&format!("\n{} {repository} loses all of its images", paint("warning:", Colour::Bad)));
    }
    text
}

fn row(tag: &TagRetention, repo: &str, now_ms: u64) -> [String; 6] {
    let name = if tag.repository == repo { tag.tag.clone() } else { format!("{}:{}", tag.repository, tag.tag) };
    let expires = match &tag.expires_at {
        _ if tag.due => "now".to_owned(),
        Some(at) => day(at, now_ms),
        None => "never".to_owned(),
    };
    [
        name + if tag.immutable { " (immutable)" } else { "" },
        short_digest(&tag.digest.to_string()).to_owned(),
        distance(&tag.pushed_at, now_ms),
        tag.pulled_at.as_ref().map_or_else(|| "-".to_owned(), |at| distance_in_days(at, now_ms)),
        expires,
        tag.reason.clone(),
    ]
}

/// What the next round deletes: `212 tags and 253 images`.
pub(super) fn expiring(report: &RetentionReport) -> String {
    format!("{} and {}", counted(report.expiring_tags, "tag"), counted(report.expiring_images, "image"))
}

#[cfg(test)]
pub(super) mod tests {
    use super::{RetentionReport, TagRetention, expiring, render_verdicts};
    use portolan_oci::Digest;

    /// 2026-12-18, 12:00 UTC.
    pub(in crate::commands) const NOW_MS: u64 = 1_797_595_200_000;

    fn tag(name: &str, pulled_at: Option<&str>, expires_at: Option<&str>, due: bool, reason: &str) -> TagRetention {
        TagRetention {
            repository: "team/app".to_owned(),
            tag: name.to_owned(),
            digest: Digest::sha256_of(name.as_bytes()),
            pushed_at: "2026-11-27T09:00:00.000Z".to_owned(),
            pulled_at: pulled_at.map(str::to_owned),
            due,
            expires_at: expires_at.map(str::to_owned),
            reason: reason.to_owned(),
            immutable: false,
        }
    }

    pub(in crate::commands) fn report() -> RetentionReport {
        let (today, later) = (Some("2026-12-18T00:00:00.000Z"), Some("2026-12-30T12:00:00.000Z"));
        RetentionReport {
            tags: vec![
                tag("main-1", today, None, false, "keep main-* newest 10 (1st)"),
                tag("pr-311", Some("2026-11-28T00:00:00.000Z"), later, true, "expire pr-* older 14d"),
                tag("pr-340", None, later, false, "expire pr-* older 14d"),
            ],
            expiring_tags: 1,
            expiring_images: 1_204,
            untagged_images: 41,
            expiring_bytes: 38_200_000_000,
            emptied_repositories: vec!["team/old".to_owned()],
            truncated: true,
        }
    }

    #[test]
    fn each_tag_has_its_end_and_the_reason() {
        let [main, expired, new] =
            ["main-1", "pr-311", "pr-340"].map(|name| Digest::sha256_of(name.as_bytes()).to_string()[..19].to_owned());
        let want = format!(
            "
 TAG         IMAGE                PUSHED  PULLED  EXPIRES  REASON
 main-1      {main}  21d     today   never    keep main-* newest 10 (1st)
 pr-311      {expired}  21d     20d     now      expire pr-* older 14d
 pr-340      {new}  21d     -       30 Dec   expire pr-* older 14d
 (untagged)  41 images                            now      untagged
Further tags are not listed; --all lists more.
warning: team/old loses all of its images"
        );
        let render = |report: &RetentionReport, repo| render_verdicts(report, repo, "--all lists more", NOW_MS);
        let text = render(&report(), "team/app");
        assert_eq!(text.lines().map(str::trim_end).fold(String::new(), |all, line| all + "\n" + line), want);
        assert!(render(&report(), "team").contains(" team/app:pr-311 "));
        assert_eq!(render(&RetentionReport::default(), "team"), "no tags");
        assert_eq!(expiring(&report()), "1 tag and 1,204 images");
    }
}
