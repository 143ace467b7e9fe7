//! Renders the status of an image as text. Pure.

use crate::commands::formatting::{self, counted, short_digest};
use crate::commands::terminal::{Colour, align_right, paint, render_marked_table, table};
use portolan_registry::{ImageRegion, ImageReport};

/// Number of lost blobs that are listed.
const MAX_LISTED_BLOBS: usize = 5;

/// The name of an image, with the abbreviated digest of its manifest.
pub(super) fn image_label(image: &str, report: &ImageReport) -> String {
    let digest = report.digest.to_string();
    if image.contains(&digest) { image.to_owned() } else { format!("{image} ({})", short_digest(&digest)) }
}

/// Renders the whole status of an image.
pub(super) fn render_report(report: &ImageReport) -> String {
    let separator = if report.reference.contains(':') { '@' } else { ':' };
    let mut text = format!(
        "{}{separator}{}   {}   {}, {}, {}\n\n",
        report.repository,
        report.reference,
        report.digest,
        counted(report.manifests, "manifest"),
        counted(report.blobs, "blob"),
        formatting::bytes(report.bytes as f64)
    );
    let mut rows = table(&["REGION", "COPIES", "DURABLE", "THERE", "MISSING", "ARRIVED", "RATE", "READY IN", "FROM"]);
    for region in &report.regions {
        rows.add_row(row(region, report.blobs));
    }
    align_right(&mut rows, 1..8);
    text.push_str(&render_marked_table(&rows, |row| report.regions.get(row).is_some_and(|region| !region.done)));
    if let Some(lost) = render_lost_blobs(report) {
        text.push_str(&format!("\n\n{lost}"));
    }
    text
}

fn row(region: &ImageRegion, blobs: u64) -> Vec<String> {
    let dash = || "-".to_owned();
    let missing = region.missing_bytes > 0;
    vec![
        region.region.clone(),
        if region.copies == 0 { "none".to_owned() } else { region.copies.to_string() },
        format!("{} of {blobs}", region.blobs),
        formatting::bytes(region.bytes as f64),
        if missing { formatting::bytes(region.missing_bytes as f64) } else { dash() },
        if missing { formatting::bytes(region.received_bytes as f64) } else { dash() },
        if region.bytes_per_second > 0 {
            format!("{}/s", formatting::bytes(region.bytes_per_second as f64))
        } else {
            dash()
        },
        region.eta_ms.map_or_else(dash, formatting::age),
        if region.sources.is_empty() { dash() } else { region.sources.join(", ") },
    ]
}

/// Renders the blobs that have no copy left, if there are any.
pub(super) fn render_lost_blobs(report: &ImageReport) -> Option<String> {
    if report.lost_blobs == 0 {
        return None;
    }
    let mut text = format!(
        "{} {} no copy left anywhere: push the image again",
        paint("damaged:", Colour::Bad),
        if report.lost_blobs == 1 { "1 blob has".to_owned() } else { format!("{} blobs have", report.lost_blobs) }
    );
    for digest in report.lost.iter().take(MAX_LISTED_BLOBS) {
        text.push_str(&format!("\n  {digest}"));
    }
    if report.lost_blobs > MAX_LISTED_BLOBS as u64 {
        text.push_str(&format!("\n  and {} more", report.lost_blobs - MAX_LISTED_BLOBS as u64));
    }
    Some(text)
}

/// Renders the status of one region on one line, for logs.
pub(super) fn region_line(region: &ImageRegion, blobs: u64) -> String {
    let total_bytes = region.bytes + region.missing_bytes;
    let mut text = format!(
        "{}: {} of {blobs} blobs, {} of {}",
        region.region,
        region.blobs,
        formatting::bytes((region.bytes + region.received_bytes) as f64),
        formatting::bytes(total_bytes as f64)
    );
    if region.bytes_per_second > 0 {
        text.push_str(&format!(", {}/s", formatting::bytes(region.bytes_per_second as f64)));
    }
    if let Some(eta_ms) = region.eta_ms {
        text.push_str(&format!(", ready in {}", formatting::age(eta_ms)));
    }
    if !region.sources.is_empty() {
        text.push_str(&format!(", from {}", region.sources.join(", ")));
    }
    text
}

#[cfg(test)]
pub(super) mod tests {
    use super::{image_label, region_line, render_report};
    use portolan_oci::Digest;
    use portolan_registry::{ImageRegion, ImageReport};

    fn region(name: &str, copies: u32, blobs: u64, missing_bytes: u64) -> ImageRegion {
        let is_incomplete = missing_bytes > 0;
        ImageRegion {
            region: name.to_owned(),
            copies,
            done: !is_incomplete,
            blobs,
            bytes: 120_000_000 - missing_bytes,
            missing_bytes,
            received_bytes: if is_incomplete { 42_000_000 } else { 0 },
            bytes_per_second: if is_incomplete { 12_000_000 } else { 0 },
            eta_ms: is_incomplete.then_some(4_800),
            sources: if is_incomplete { vec!["eu-west-1".to_owned()] } else { Vec::new() },
        }
    }

    pub(in crate::commands::image) fn report() -> ImageReport {
        ImageReport {
            repository: "team/app".to_owned(),
            reference: "v1".to_owned(),
            digest: Digest::sha256_of(b"x"),
            manifests: 1,
            blobs: 7,
            bytes: 120_000_000,
            done: false,
            lost_blobs: 0,
            lost: Vec::new(),
            regions: vec![
                region("ap-south", 0, 7, 0),
                region("eu-west", 1, 7, 0),
                region("us-east", 1, 3, 100_000_000),
            ],
        }
    }

    #[test]
    fn each_region_is_a_row_of_the_table() {
        let digest = Digest::sha256_of(b"x");
        let want = format!(
            "\
team/app:v1   {digest}   1 manifest, 7 blobs, 120 MB

 REGION    COPIES  DURABLE   THERE  MISSING  ARRIVED     RATE  READY IN  FROM
 ap-south    none   7 of 7  120 MB        -        -        -         -  -
 eu-west        1   7 of 7  120 MB        -        -        -         -  -
 us-east        1   3 of 7   20 MB   100 MB    42 MB  12 MB/s        4s  eu-west-1"
        );
        let got = render_report(&report());
        let got: Vec<&str> = got.lines().map(str::trim_end).collect();
        assert_eq!(got.join("\n"), want);
    }

    #[test]
    fn a_line_shows_the_progress_of_a_region() {
        let got = region_line(&report().regions[2], 7);
        assert_eq!(got, "us-east: 3 of 7 blobs, 62 MB of 120 MB, 12 MB/s, ready in 4s, from eu-west-1");
        assert_eq!(region_line(&report().regions[1], 7), "eu-west: 7 of 7 blobs, 120 MB of 120 MB");
    }

    #[test]
    fn at_most_five_lost_blobs_are_listed() {
        let mut damaged = report();
        damaged.lost_blobs = 7;
        damaged.lost = (0..7_u8).map(|seed| Digest::sha256_of(&[seed])).collect();
        let text = render_report(&damaged);
        assert!(text.contains("7 blobs have no copy left") && text.ends_with("and 2 more"), "{text}");
        assert!(text.contains(&damaged.lost[4].to_string()) && !text.contains(&damaged.lost[5].to_string()), "{text}");
    }

    #[test]
    fn a_tag_is_shown_with_the_digest_of_its_manifest() {
        let (report, digest) = (report(), Digest::sha256_of(b"x").to_string());
        assert_eq!(image_label("team/app:v1", &report), format!("team/app:v1 ({})", &digest[..19]));
        let by_digest = format!("team/app@{digest}");
        assert_eq!(image_label(&by_digest, &report), by_digest);
    }
}
