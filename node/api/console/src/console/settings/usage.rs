//! The size of the repositories below a prefix, and how much of the quota that is.

use crate::console::address::SETTINGS;
use crate::console::parts::{facts, meter, size, table};
use crate::console::times::time;
use maud::{Html, html};
use portolan_registry::{RepoUsage, UsageReport};

/// Most repositories on the page.
const MAX_LISTED: usize = 50;

/// The size of the prefix, and of the largest repositories below it.
pub(super) fn usage(report: &UsageReport, now_ms: u64) -> Html {
    let Some((prefix, below)) = report.repositories.split_first() else { return html! { p { "No images." } } };
    let rows: Vec<Vec<Html>> = below.iter().take(MAX_LISTED).map(row).collect();
    let is_incomplete = report.truncated || below.len() > MAX_LISTED;
    html! {
        (total(prefix, now_ms))
        @if !rows.is_empty() {
            (table("Repositories", &["Repository", "Images", "Size", "Only here", "Without a tag", "Trash"], &rows))
        }
        @if is_incomplete { p { "These are the largest repositories." } }
    }
}

fn total(usage: &RepoUsage, now_ms: u64) -> Html {
    let RepoUsage { images, bytes, unique_bytes, untagged_bytes, trash_bytes, pulled_at, estimated, .. } = usage;
    let mut rows = vec![
        ("Images", html! { (images) }),
        ("Size", html! { (size(*bytes)) @if *estimated { " (estimated)" } }),
        ("Only in these repositories", html! { (size(*unique_bytes)) }),
        ("In images without a tag", html! { (size(*untagged_bytes)) }),
        ("In the trash", html! { (size(*trash_bytes)) }),
        ("Last pull", pulled_at.as_ref().map_or_else(|| html! { "none known" }, |at| time(at, now_ms))),
    ];
    if let (Some(quota), Some(used)) = (usage.quota_bytes, usage.quota_used_bytes) {
        let text = format!("{} of {} used", size(used), size(quota));
        rows.push(("Quota", html! { (meter("Used part of the quota", used, quota)) " " (text) }));
    }
    facts(&rows)
}

fn row(usage: &RepoUsage) -> Vec<Html> {
    let sizes = [usage.bytes, usage.unique_bytes, usage.untagged_bytes, usage.trash_bytes];
    let name = html! { a href=(format!("{SETTINGS}{}", usage.name)) { (usage.name) } };
    [name, html! { (usage.images) }].into_iter().chain(sizes.map(|bytes| html! { (size(bytes)) })).collect()
}

#[cfg(test)]
mod tests {
    use super::{RepoUsage, UsageReport, usage};

    fn repo(name: &str, quota_bytes: Option<u64>) -> RepoUsage {
        RepoUsage {
            name: name.to_owned(),
            images: 3,
            bytes: 1_500_000_000,
            unique_bytes: 1_000_000_000,
            untagged_bytes: 0,
            trash_bytes: 0,
            pulled_at: None,
            quota_bytes,
            quota_used_bytes: quota_bytes.map(|_| 1_200_000_000),
            estimated: false,
        }
    }

    #[test]
    fn a_prefix_has_its_quota_and_its_largest_repositories() {
        let below = (0..60).map(|number| repo(&format!("team/app{number}"), None));
        let repositories = std::iter::once(repo("team", Some(2_000_000_000))).chain(below).collect();
        let html = usage(&UsageReport { repositories, truncated: false }, 0).into_string();
        for expected in ["1.2 GB of 2.0 GB used", "value=\"1200000000\"", "/ui/settings/team/app0\"", "the largest"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(html.contains("team/app49") && !html.contains("team/app50"), "{html}");
        let none = UsageReport { repositories: Vec::new(), truncated: false };
        assert!(usage(&none, 0).into_string().contains("No images"));
    }
}
