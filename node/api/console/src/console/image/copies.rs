//! Where the copies of an image are.

use crate::console::parts::{Tone, digest, mark, notice, table};
use crate::console::times::duration;
use maud::{Html, html};
use portolan_registry::{ImageRegion, ImageReport};

/// Most damaged blobs that the page names.
const MAX_LOST: usize = 5;

/// The state of the copies in each region.
pub(super) fn copies(report: &ImageReport) -> Html {
    let is_damaged = report.lost_blobs > 0;
    let rows: Vec<Vec<Html>> = report.regions.iter().map(|region| row(region, is_damaged)).collect();
    html! {
        @if is_damaged { (notice(Tone::Bad, &damage(report))) }
        (table("Copies by region", &["Region", "State", "Arrived", "Time left", "From"], &rows))
    }
}

fn row(region: &ImageRegion, is_damaged: bool) -> Vec<Html> {
    let (tone, word) = match region {
        ImageRegion { copies: 0, .. } => (Tone::Idle, "streamed"),
        ImageRegion { done: true, .. } => (Tone::Good, "there"),
        _ if is_damaged => (Tone::Bad, "missing"),
        _ => (Tone::Busy, "on its way"),
    };
    let is_incomplete = region.copies > 0 && !region.done;
    let left = match region.eta_ms {
        Some(eta_ms) => duration(eta_ms),
        None if is_incomplete => "unknown: nothing arrives now".to_owned(),
        None => "–".to_owned(),
    };
    let arrived = if region.copies > 0 { format!("{} %", percent(region)) } else { "–".to_owned() };
    let sources = if region.sources.is_empty() { "–".to_owned() } else { region.sources.join(", ") };
    vec![html! { (region.region) }, mark(tone, word), html! { (arrived) }, html! { (left) }, html! { (sources) }]
}

/// The part of the required bytes that has arrived. Only a region with everything has 100 %.
fn percent(region: &ImageRegion) -> u64 {
    if region.done {
        return 100;
    }
    let arrived = region.bytes.saturating_add(region.received_bytes);
    let total = region.bytes.saturating_add(region.missing_bytes);
    (arrived.saturating_mul(100) / total.max(1)).min(99)
}

fn damage(report: &ImageReport) -> Html {
    html! {
        p {
            strong { "Damaged: no node has a copy of " (report.lost_blobs) " of " (report.blobs) " blobs. " }
            "Push the image again to repair it."
        }
        ul { @for blob in report.lost.iter().take(MAX_LOST) { li { (digest(&blob.to_string())) } } }
    }
}

#[cfg(test)]
mod tests {
    use super::{ImageRegion, ImageReport, copies, row};
    use portolan_oci::Digest;

    fn region(copies: u32, missing_bytes: u64, eta_ms: Option<u64>) -> ImageRegion {
        ImageRegion {
            region: "eu-west".to_owned(),
            copies,
            done: missing_bytes == 0,
            blobs: 3,
            bytes: 600,
            missing_bytes,
            received_bytes: missing_bytes / 2,
            bytes_per_second: 0,
            eta_ms,
            sources: vec!["n1".to_owned(), "n2".to_owned()],
        }
    }

    #[test]
    fn each_region_says_what_has_arrived_and_when_the_rest_will() {
        for (region, is_damaged, expected) in [
            (region(2, 0, None), true, &["there", "100 %", "–", "n1, n2"][..]),
            (region(0, 0, None), false, &["streamed", "–"]),
            (region(1, 400, Some(61_000)), false, &["on its way", "80 %", "1 minute"]),
            (region(1, 400, None), false, &["on its way", "unknown"]),
            (region(1, 400, None), true, &["missing", "80 %"]),
            (region(1, 1, None), false, &["99 %"]),
        ] {
            let cells: String = row(&region, is_damaged).into_iter().map(|cell| cell.into_string() + "|").collect();
            assert!(expected.iter().all(|text| cells.contains(text)), "{expected:?}: {cells}");
        }
    }

    #[test]
    fn a_damaged_image_names_the_lost_blobs() {
        let lost = Digest::sha256_of(b"lost");
        let mut report = ImageReport {
            repository: "app".to_owned(),
            reference: "v1".to_owned(),
            digest: Digest::sha256_of(b"app"),
            manifests: 1,
            blobs: 3,
            bytes: 1_000,
            done: false,
            lost_blobs: 1,
            lost: vec![lost],
            regions: vec![region(1, 400, None)],
        };
        let html = copies(&report).into_string();
        assert!(html.contains("1 of 3 blobs") && html.contains(&lost.to_string()), "{html}");
        report.lost_blobs = 0;
        assert!(!copies(&report).into_string().contains("Damaged"));
    }
}
