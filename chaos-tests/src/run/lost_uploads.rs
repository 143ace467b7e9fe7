//! Repeats the uploads whose only copy was on a lost disk, as their clients would. If `HEAD` keeps them from that, the
//! copies stay missing, and `no_leftovers` reports them.

use super::copies::files;
use crate::Result;
use crate::history::{Call, Outcome, Record};
use crate::invariants::{Event, Evidence};
use crate::run_content::{Content, RunContent};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Blob;
use std::collections::BTreeSet;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn repeat(evidence: &Evidence, cluster: &Cluster, content: &RunContent) -> Result<()> {
    let mut uploads = at_lost_disks(evidence);
    if uploads.is_empty() {
        return Ok(());
    }
    for node in cluster.nodes() {
        let stored = files(&node.data)?;
        uploads.retain(|(_, digest)| !stored.contains_key(*digest));
    }
    let registry = cluster.admin_registry(0, REQUEST_TIMEOUT);
    for (repo, digest) in uploads {
        if let Some(Content::Blob(blob)) = content.get(digest) {
            eprintln!("repeating the lost upload of {repo}@{digest}");
            registry.push_blob(repo, &Blob::new(blob.chunks(0..blob.size).flatten().collect())).await?;
        }
    }
    Ok(())
}

/// Repository and digest of the uploads through nodes that lost their disks later. Omits the blobs of acknowledged
/// manifests, because an upload would hide their loss.
fn at_lost_disks(evidence: &Evidence) -> BTreeSet<(&str, &str)> {
    let pushes = evidence.history.filter(Record::is_ok).filter(|record| record.call.is_write());
    let listed: BTreeSet<&String> =
        pushes.filter_map(|push| evidence.contents.get(push.call.digest()?)).flatten().collect();
    let uploads = evidence.history.0.iter().filter_map(|record| {
        let Call::PutBlob { repo, digest, .. } = &record.call else { return None };
        let loses = |event: &Event| {
            record.start <= event.active_from.unwrap_or(event.begin)
                && event.wiped.iter().any(|node| record.is_sent_to(*node))
        };
        (record.outcome() != Outcome::Failed && !listed.contains(digest) && evidence.events.iter().any(loses))
            .then_some((repo.as_str(), digest.as_str()))
    });
    uploads.collect()
}

#[cfg(test)]
mod tests {
    use super::at_lost_disks;
    use crate::invariants::fixtures::{event, evidence, put, put_blob};

    #[test]
    fn only_uploads_before_the_loss_and_without_a_manifest_are_repeated() {
        let uploads = [("listed", 0), ("alone", 2), ("later", 20)].map(|(blob, at)| put_blob(blob, 9).at(at, at + 1));
        let mut evidence = evidence(uploads.into_iter().chain([put("m").at(4, 5)]));
        evidence.contents.insert("m".to_owned(), vec!["listed".to_owned()]);
        evidence.events.push(event("replace", 10, Some(15)));
        assert!(at_lost_disks(&evidence).is_empty());
        evidence.events[0].wiped = vec![0];
        assert_eq!(at_lost_disks(&evidence), [("r", "alone")].into());
    }
}
