//! Warnings about blobs that are lost or cannot be read.

use super::warnings::Warning;
use portolan_replication::UnreadableBlobs;

pub(crate) fn warnings(losses: &UnreadableBlobs) -> Vec<Warning> {
    let silent = losses.unreachable_regions.join(" or ");
    let source = if silent.is_empty() { "a node with a copy" } else { &silent };
    let unreachable = format!("cannot be read until {source} is back");
    let unreachable = sentence(losses.unreachable, &unreachable, &unreachable);
    let damaged = sentence(losses.damaged, "has no copy left", "have no copy left");
    let unreachable = unreachable.map(Warning::BlobsUnreachable);
    unreachable.into_iter().chain(damaged.map(Warning::BlobsLost)).collect()
}

fn sentence(blobs: u64, one: &str, many: &str) -> Option<String> {
    match blobs {
        0 => None,
        1 => Some(format!("1 blob {one}; `portolan rpo` lists its images")),
        blobs => Some(format!("{blobs} blobs {many}; `portolan rpo` lists their images")),
    }
}

#[cfg(test)]
mod tests {
    use super::UnreadableBlobs;

    #[test]
    fn warnings_name_silent_regions_and_count_lost_blobs() {
        let losses = |damaged, unreachable, silent: &[&str]| UnreadableBlobs {
            damaged,
            unreachable,
            unreachable_regions: silent.iter().map(|region| (*region).to_owned()).collect(),
        };
        let warnings =
            |losses: &UnreadableBlobs| super::warnings(losses).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(warnings(&losses(0, 0, &[])).is_empty());
        assert_eq!(
            warnings(&losses(1, 1, &["eu"])),
            [
                "1 blob cannot be read until eu is back; `portolan rpo` lists its images",
                "1 blob has no copy left; `portolan rpo` lists its images"
            ]
        );
        assert_eq!(
            warnings(&losses(3, 2, &["eu", "us"])),
            [
                "2 blobs cannot be read until eu or us is back; `portolan rpo` lists their images",
                "3 blobs have no copy left; `portolan rpo` lists their images"
            ]
        );
        let unknown = warnings(&losses(0, 2, &[]));
        assert_eq!(
            unknown,
            ["2 blobs cannot be read until a node with a copy is back; `portolan rpo` lists their images"]
        );
    }
}
