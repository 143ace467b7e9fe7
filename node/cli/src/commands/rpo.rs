//! `portolan rpo`: the data that the loss of each region would destroy now, unreachable data, and lost data.

use super::admin_api::finish;
use super::formatting;
use super::terminal::{Colour, align_right, paint, render_marked_table, table};
use crate::cli::QueryArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::rpo::READ_RPO;
use portolan_process::error::CommandError;
use portolan_registry::{RegionRpo, RpoReport};

/// Number of images that are printed per region. The JSON has more.
const MAX_LISTED_IMAGES: usize = 10;

/// Some blobs have no copy left.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct LostBlobs(String);

/// Fails, and names the images, if a blob has no copy left.
pub(super) fn require_copies(report: &RpoReport) -> Result<(), CommandError> {
    if report.damaged_blobs == 0 {
        return Ok(());
    }
    Err(CommandError::Recovery(Box::new(LostBlobs(damaged(report).trim_start().to_owned()))))
}

/// Prints the report.
///
/// # Errors
/// Fails if the node does not answer, or if a blob has no copy left.
pub async fn run(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let report = client.call(&READ_RPO, &[]).await?;
    finish(args, &report.json, &[render(&report.data)], report.data.damaged_blobs == 0)
}

fn render(report: &RpoReport) -> String {
    let mut text = rows(&["IF THIS REGION DIED NOW", "BLOBS LOST", "BYTES LOST", "OLDEST", "IMAGES"], &report.regions);
    for region in &report.regions {
        text.push_str(&list_images("only in", region));
    }
    text.push_str(&unreachable(report));
    text.push_str(&damaged(report));
    if report.incomplete {
        let note = "the figures may be too low: the node has not checked all blobs yet";
        text.push_str(&format!("\n\n{} {note}", paint("note:", Colour::Strong)));
    }
    text
}

fn rows(heads: &[&str], regions: &[RegionRpo]) -> String {
    let mut rows = table(heads);
    for region in regions {
        let images = region.images.len() as u64 + region.more_images;
        let at_least = if region.all_named { "" } else { "at least " };
        rows.add_row([
            region.region.clone(),
            region.blobs.to_string(),
            formatting::bytes(region.bytes as f64),
            region.oldest_ms.map_or_else(|| "-".to_owned(), formatting::age),
            format!("{at_least}{images}"),
        ]);
    }
    align_right(&mut rows, 1..heads.len());
    render_marked_table(&rows, |row| regions.get(row).is_some_and(|region| region.blobs > 0))
}

/// Renders the images of one region, if there are any.
fn list_images(label: &str, region: &RegionRpo) -> String {
    if region.images.is_empty() {
        return String::new();
    }
    let mut text = format!("\n\n{label} {}:", region.region);
    for image in region.images.iter().take(MAX_LISTED_IMAGES) {
        text.push_str(&format!("\n  {image}"));
    }
    let more = region.images.len().saturating_sub(MAX_LISTED_IMAGES) as u64 + region.more_images;
    if more > 0 {
        text.push_str(&format!("\n  and {more} more"));
    }
    text
}

/// Renders the unreachable blobs, if there are any.
fn unreachable(report: &RpoReport) -> String {
    let mut text = match report.unreachable_blobs {
        0 => return String::new(),
        1 => "\n\n1 blob is unreachable: no node with a copy answers".to_owned(),
        blobs => format!("\n\n{blobs} blobs are unreachable: no node with a copy answers"),
    };
    if report.unreachable.is_empty() {
        return text;
    }
    let heads = ["READABLE WITH THIS REGION BACK", "BLOBS", "BYTES", "OLDEST", "IMAGES"];
    text.push_str(&format!("\n\n{}", rows(&heads, &report.unreachable)));
    for region in &report.unreachable {
        text.push_str(&list_images("unreachable without", region));
    }
    text
}

/// Renders the lost blobs, if there are any.
fn damaged(report: &RpoReport) -> String {
    let mut text = match report.damaged_blobs {
        0 => return String::new(),
        1 => "\n\n1 blob has no copy left; push its image again:".to_owned(),
        blobs => format!("\n\n{blobs} blobs have no copy left; push their images again:"),
    };
    for damaged in &report.damaged {
        text.push_str(&format!("\n  {}  {}", damaged.image, damaged.digest));
    }
    text.push_str(match (report.damaged.is_empty(), report.all_damaged_named) {
        (true, true) => "\n  no images: no manifest refers to these blobs",
        (_, false) => "\n  and more: the list is incomplete",
        (false, true) => "",
    });
    text
}

#[cfg(test)]
mod tests {
    use super::render;
    use crate::commands::formatting::trimmed;
    use portolan_oci::Digest;
    use portolan_registry::{DamagedImage, RegionRpo, RpoReport};

    fn region(name: &str, blobs: u64, images: usize, more_images: u64) -> RegionRpo {
        RegionRpo {
            region: name.to_owned(),
            blobs,
            bytes: blobs * 1_000_000,
            oldest_ms: (blobs > 0).then_some(4_200),
            images: (0..images).map(|index| format!("team/app:v{index}")).collect(),
            more_images,
            all_named: more_images < 100,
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
    fn potential_losses_are_a_table_followed_by_the_images() {
        let want = " IF THIS REGION DIED NOW  BLOBS LOST  BYTES LOST  OLDEST  IMAGES
 ap-south                          0         0 B       -       0
 eu-west                           3      3.0 MB      4s       2

only in eu-west:
  team/app:v0
  team/app:v1";
        let report = report(vec![region("ap-south", 0, 0, 0), region("eu-west", 3, 2, 0)]);
        assert_eq!(trimmed(&render(&report)), want);
    }

    #[test]
    fn unreachable_blobs_are_shown_with_the_regions_that_have_them() {
        let unreachable = vec![region("eu-west", 3, 1, 0), region("us-east", 1, 0, 0)];
        let regions = vec![region("ap-south", 0, 0, 0)];
        let report = RpoReport { unreachable_blobs: 3, unreachable, ..report(regions) };
        let want = " IF THIS REGION DIED NOW  BLOBS LOST  BYTES LOST  OLDEST  IMAGES
 ap-south                          0         0 B       -       0

3 blobs are unreachable: no node with a copy answers

 READABLE WITH THIS REGION BACK  BLOBS   BYTES  OLDEST  IMAGES
 eu-west                             3  3.0 MB      4s       1
 us-east                             1  1.0 MB      4s       0

unreachable without eu-west:
  team/app:v0";
        assert_eq!(trimmed(&render(&report)), want);
        let unknown = RpoReport { unreachable_blobs: 1, unreachable: Vec::new(), ..report };
        assert!(render(&unknown).ends_with("\n\n1 blob is unreachable: no node with a copy answers"));
    }

    #[test]
    fn long_lists_of_images_are_truncated_and_damaged_images_listed() {
        let digest = Digest::sha256_of(b"x");
        let damaged = vec![DamagedImage { image: "team/app:v0".to_owned(), digest }];
        let regions = vec![region("eu", 9, 12, 100)];
        let report = RpoReport { damaged_blobs: 1, damaged, incomplete: true, ..report(regions) };
        let text = render(&report);
        assert!(text.contains("at least 112") && text.contains("\n  and 102 more"), "{text}");
        assert!(text.contains("1 blob has no copy left") && text.contains(&format!("team/app:v0  {digest}")), "{text}");
        assert!(text.contains("note: the figures may be too low"), "{text}");
    }

    #[test]
    fn damaged_blobs_are_reported_even_without_listed_images() {
        let lost = |all_damaged_named| RpoReport { damaged_blobs: 2, all_damaged_named, ..report(Vec::new()) };
        assert!(render(&lost(true)).ends_with("no images: no manifest refers to these blobs"));
        assert!(render(&lost(false)).ends_with("push their images again:\n  and more: the list is incomplete"));
    }
}
