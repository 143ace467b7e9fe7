//! What the failure of a region would destroy, and what nobody can read now.

use crate::console::address::IMAGES;
use crate::console::parts::{Tone, counted, mark, notice, section, size};
use crate::console::times::duration;
use maud::{Html, html};
use portolan_api::query::encode;
use portolan_registry::{RegionFailureReport, RegionRpo, RpoReport, name_prefixes};
use std::collections::BTreeSet;

/// Number of images that a list names. `portolan rpo` names more.
const LISTED: usize = 5;

/// Whether the person may open the page of an image.
pub(super) type MayOpen<'c> = &'c dyn Fn(&str) -> bool;

/// What would happen if a region failed now. `accepts_pushes`: whether the cluster does so before. `losses`: `None` if
/// they are unknown.
pub(super) fn failure(
    region: &RegionFailureReport,
    accepts_pushes: bool,
    losses: Option<&RpoReport>,
    may_open: MayOpen<'_>,
) -> Html {
    let (row, blobs) = (row_of(region, losses), lost_blobs(region, losses));
    let pushes = match (accepts_pushes, region.stops_pushes) {
        (false, _) => None,
        (true, true) => Some(mark(Tone::Bad, "pushes stop")),
        (true, false) if !region.stops_prefixes.is_empty() => {
            Some(mark(Tone::Warning, &format!("pushes to {} stop", name_prefixes(&region.stops_prefixes))))
        }
        (true, false) => Some(mark(Tone::Good, "pushes continue")),
    };
    html! {
        p {
            "If it failed now: " br;
            @if let Some(pushes) = pushes { (pushes) " " }
            @if blobs == 0 {
                (mark(Tone::Good, "nothing lost"))
            } @else {
                (mark(Tone::Warning, &format!("{} lost", counted(blobs, "blob"))))
            }
        }
        @if let Some(row) = row.filter(|row| row.blobs > 0) { (images(row, may_open)) }
    }
}

/// How many blobs the failure of a region would destroy.
pub(super) fn lost_blobs(region: &RegionFailureReport, losses: Option<&RpoReport>) -> u64 {
    row_of(region, losses).map_or(region.lost_blobs, |row| row.blobs)
}

fn row_of<'r>(region: &RegionFailureReport, losses: Option<&'r RpoReport>) -> Option<&'r RegionRpo> {
    losses?.regions.iter().find(|row| row.region == region.region)
}

/// The size of the blobs that depend on a region, and their images.
fn images(row: &RegionRpo, may_open: MayOpen<'_>) -> Html {
    let more = row.images.len().saturating_sub(LISTED) as u64 + row.more_images;
    let more = match (more, row.all_named) {
        (0, true) => None,
        (0, false) => Some("and possibly more".to_owned()),
        (more, true) => Some(format!("and {more} more")),
        (more, false) => Some(format!("and at least {more} more")),
    };
    html! {
        p {
            (size(row.bytes))
            @if let Some(oldest_ms) = row.oldest_ms { ", the oldest blob from " (duration(oldest_ms)) " ago" }
            @if !row.images.is_empty() { ", of these images:" }
        }
        @if !row.images.is_empty() {
            ul {
                @for image in row.images.iter().take(LISTED) { li { (image_name(image, may_open)) } }
                @if let Some(more) = more { li { (more) } }
            }
        }
    }
}

/// An image, with a link for those who may open its page.
fn image_name(image: &str, may_open: MayOpen<'_>) -> Html {
    html! {
        @if may_open(image) {
            a href={ (IMAGES) (encode(image)) } { code { (image) } }
        } @else {
            code { (image) }
        }
    }
}

/// The blobs without a copy, and those whose nodes do not answer. Empty if everything can be read.
pub(super) fn unreadable(report: &RpoReport, may_open: MayOpen<'_>) -> Html {
    html! {
        @if report.damaged_blobs > 0 {
            (section("Lost data", &notice(Tone::Bad, &damaged(report, may_open))))
        }
        @if report.unreachable_blobs > 0 {
            (section("Unreachable data", &notice(Tone::Warning, &unreachable(report, may_open))))
        }
    }
}

fn unreachable(report: &RpoReport, may_open: MayOpen<'_>) -> Html {
    html! {
        p {
            strong { (counted(report.unreachable_blobs, "blob")) " (" (size(report.unreachable_bytes)) ")" }
            " cannot be read now, because no node with a copy answers."
        }
        @for row in &report.unreachable { h3 { "Until " (row.region) " is back" } (images(row, may_open)) }
    }
}

fn damaged(report: &RpoReport, may_open: MayOpen<'_>) -> Html {
    // An image appears once for each of its lost blobs.
    let images: BTreeSet<&str> = report.damaged.iter().map(|damaged| damaged.image.as_str()).collect();
    let is_longer = images.len() > LISTED || !report.all_damaged_named;
    html! {
        p { strong { (counted(report.damaged_blobs, "blob")) " without any copy." } }
        @if images.is_empty() && !is_longer {
            p { "No image needs them." }
        } @else {
            p { "Push these images again:" }
            ul {
                @for image in images.iter().take(LISTED) { li { (image_name(image, may_open)) } }
                @if is_longer { li { "and more: " code { "portolan rpo" } " lists them" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{failure, unreadable};
    use portolan_oci::Digest;
    use portolan_registry::{DamagedImage, RegionFailureReport, RegionRpo, RpoReport};

    fn region(images: &[&str], more_images: u64) -> RegionRpo {
        RegionRpo {
            region: "eu".to_owned(),
            blobs: images.len() as u64,
            bytes: 3_000_000,
            oldest_ms: Some(240_000),
            images: images.iter().map(|image| (*image).to_owned()).collect(),
            more_images,
            all_named: true,
        }
    }

    fn report(regions: Vec<RegionRpo>) -> RpoReport {
        RpoReport {
            regions,
            unreachable_blobs: 0,
            unreachable_bytes: 0,
            unreachable: Vec::new(),
            damaged_blobs: 0,
            damaged: Vec::new(),
            all_damaged_named: true,
            incomplete: false,
        }
    }

    #[test]
    fn a_card_says_what_the_failure_of_its_region_would_destroy() {
        let eu = |stops_pushes| RegionFailureReport {
            region: "eu".to_owned(),
            stops_pushes,
            stops_prefixes: Vec::new(),
            lost_blobs: 7,
        };
        let needed = RegionFailureReport { stops_prefixes: vec!["team/prod".to_owned()], ..eu(false) };
        let card = failure(&needed, true, None, &|_| false).into_string();
        assert!(card.contains("pushes to team/prod stop") && !card.contains("continue"), "{card}");
        let images = ["team/app:1", "team/app:2", "team/app:3", "team/app:4", "team/app:5", "team/app:6"];
        let (some, none) = (report(vec![region(&images, 4)]), report(vec![region(&[], 0)]));
        for (stops_pushes, losses, expected) in [
            (
                true,
                Some(&some),
                &["pushes stop<", "6 blobs lost<", "3.0 MB, the oldest blob from 4 minutes ago", "5 more"][..],
            ),
            (false, Some(&none), &["pushes continue<", "nothing lost<"]),
            (false, None, &["pushes continue<", "7 blobs lost<"]),
        ] {
            let card = failure(&eu(stops_pushes), true, losses, &|_| false).into_string();
            assert!(expected.iter().all(|words| card.contains(words)), "{card}");
            assert!(!card.contains("team/app:6") && !card.contains("href"), "{card}");
        }
        let card = failure(&eu(true), false, Some(&some), &|image| image.ends_with('2')).into_string();
        assert!(!card.contains("pushes"), "they do not work anyway: {card}");
        assert_eq!(card.matches("href=").count(), 1, "{card}");
        assert!(card.contains("<a href=\"/ui/images/team/app:2\"><code>team/app:2</code></a>"), "{card}");
    }

    #[test]
    fn lost_blobs_are_distinct_from_those_that_return_with_their_region() {
        assert_eq!(unreadable(&report(Vec::new()), &|_| false).into_string(), "");
        let digests = [b"a", b"b"].map(|content| Digest::sha256_of(content));
        let damaged = digests.map(|digest| DamagedImage { image: "<b>:1".to_owned(), digest }).to_vec();
        let unreachable = vec![region(&["team/app:1"], 0)];
        let lost = RpoReport { damaged_blobs: 2, damaged, unreachable_blobs: 1, unreachable, ..report(Vec::new()) };
        let text = unreadable(&lost, &|_| false).into_string();
        assert_eq!(text.matches("<li><code>&lt;b&gt;:1</code></li>").count(), 1, "{text}");
        assert!(text.contains("2 blobs without any copy.") && text.contains("Until eu is back"), "{text}");
    }
}
