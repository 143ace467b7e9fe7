//! Finds unneeded data: incomplete files that no node will finish, finished upload sessions, and several copies of a
//! blob on one node.

use super::copies::files;
use futures::future::join_all;
use portolan_test_kit::cluster::{Cluster, Node};
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::{Result, wait};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Maximum number of files in a description.
const SHOWN: usize = 5;

/// Time limit for the response of a node.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the run has caused a blob, by its digest.
type IsKnown<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// Checks the data folders and the metrics of these nodes. If other nodes are permanently lost, incomplete transfers
/// may remain, because only those nodes could finish them.
pub(super) async fn find(
    cluster: &Cluster,
    nodes: &[usize],
    is_known: IsKnown<'_>,
    settle_timeout: Duration,
) -> Result<Vec<(usize, String)>> {
    let is_complete = nodes.len() == cluster.nodes().len();
    let folders = if is_complete { &["uploads", "fetches"][..] } else { &["uploads"] };
    let results = join_all(
        nodes.iter().map(async |at| (*at, wait_clean(&cluster.nodes()[*at], folders, is_known, settle_timeout).await)),
    );
    let leftovers = results.await.into_iter().filter_map(|(at, result)| Some((at, result.err()?.to_string())));
    Ok(leftovers.collect())
}

/// Waits until a node has no unneeded data.
async fn wait_clean(node: &Node, folders: &[&str], is_known: IsKnown<'_>, settle_timeout: Duration) -> Result<()> {
    wait::until("unneeded data to be removed", settle_timeout, async || {
        let metrics = Metrics::of(&node.ops, TIMEOUT).await.map_err(|error| error.to_string())?;
        let sessions = metrics.sum("portolan_upload_sessions");
        let mut leftovers = unfinished(node, folders).map_err(|error| error.to_string())?;
        leftovers.extend(blobs(&node.data, is_known).map_err(|error| error.to_string())?);
        if leftovers.is_empty() && sessions == 0.0 { Ok(()) } else { Err(describe(sessions, &leftovers)) }
    })
    .await
}

fn describe(sessions: f64, leftovers: &[String]) -> String {
    let shown = leftovers.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    let more = leftovers.len().saturating_sub(SHOWN);
    format!("{sessions} upload sessions; {shown}{}", if more > 0 { format!(" and {more} more") } else { String::new() })
}

/// Partial files of uploads and transfers.
fn unfinished(node: &Node, folders: &[&str]) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for folder in folders {
        for entry in fs::read_dir(node.data.join(folder))? {
            names.push(format!("{folder}/{}", entry?.file_name().to_string_lossy()));
        }
    }
    Ok(names)
}

/// Blob files that no client has pushed, and second copies.
fn blobs(data: &Path, is_known: IsKnown<'_>) -> std::io::Result<Vec<String>> {
    let unexpected = files(data)?.into_iter().filter_map(|(digest, copies)| match (is_known(&digest), copies) {
        (false, _) => Some(format!("a file of the unknown blob {digest}")),
        (true, 1) => None,
        (true, copies) => Some(format!("{copies} files of {digest}")),
    });
    Ok(unexpected.collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::blobs;
    use crate::run_content::RunContent;
    use std::fs;

    #[test]
    fn duplicate_and_unknown_blob_files_are_found_but_no_checksum_files() {
        let (folder, run_content) = (tempfile::tempdir().unwrap(), RunContent::default());
        let digest = run_content.blob(1, 100).digest.to_string();
        let is_known = |digest: &str| run_content.get(digest).is_some();
        let (algorithm, hex) = digest.split_once(':').unwrap();
        let prefix = folder.path().join("blobs").join(algorithm).join(&hex[..2]);
        fs::create_dir_all(&prefix).unwrap();
        fs::write(prefix.join(format!("{hex}.01")), "x").unwrap();
        fs::write(prefix.join(format!("{hex}.01.sum")), "x").unwrap();
        assert_eq!(blobs(folder.path(), &is_known).unwrap(), Vec::<String>::new());
        fs::write(prefix.join(format!("{hex}.02")), "x").unwrap();
        fs::write(prefix.join("00ff.03"), "x").unwrap();
        let found = blobs(folder.path(), &is_known).unwrap();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("unknown blob sha256:00ff") && found[1].contains("2 files of"), "{found:?}");
    }
}
