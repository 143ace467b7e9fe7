//! Refuses a move or a change of the endpoint that would lose blobs.

use super::comparison::{BucketComparison, COMPARISON_TIMEOUT, ComparedBucket};
use super::report::{StorageChange, StorageRequest};
use super::{PEER_TIMEOUT, StorageAdmin, conflict};
use portolan_meta::placement::Topology;
use portolan_meta::storage;
use portolan_registry_base::error::RegistryError;
use std::fmt::Display;

/// Number of images in an error.
const IMAGES_NAMED: usize = 20;

impl StorageAdmin {
    /// Compares the bucket that a region leaves, and the one that it reaches in another way from now on.
    pub(super) async fn check_losses(
        &self,
        (topology, region): (&Topology, &str),
        wanted: &StorageRequest,
        change: &mut StorageChange,
    ) -> Result<(), RegistryError> {
        let state = self.state.reader.local();
        for (store, row) in state.read(|view| storage::buckets(view, region))? {
            let is_target = change.url.as_ref() == Some(&row.url);
            let unchanged = StorageRequest::default();
            let request = if is_target { wanted } else { &unchanged };
            let is_left = !is_target && topology.active_bucket(region).is_some_and(|(active, _)| active == store);
            if !is_target && !is_left {
                continue;
            }
            let unchecked = |why: &dyn Display| format!("cannot check whether {} has all objects: {why}", row.url);
            // The status shows a bucket that the nodes cannot use, and the move waits for it.
            if is_left && row.is_down {
                change.warnings.push(unchecked(&"it is down"));
                continue;
            }
            let server = match state.read(|view| self.plan_check(view, region, row.url.clone(), request, true)) {
                Ok(server) => server,
                Err(error) => {
                    change.warnings.push(unchecked(&error));
                    continue;
                }
            };
            // At Azure, the credentials name the account.
            let is_elsewhere = server.options.endpoint
                != state.read(|view| storage::details(view, store))?.options.endpoint
                || (row.url.starts_with("az://") && (wanted.credentials.is_some() || wanted.machine_credentials));
            if is_target && !is_elsewhere {
                continue;
            }
            match self.compare(topology, &BucketComparison { store, server, repairs: !change.dry_run }).await {
                Ok(ComparedBucket { lost, is_versioned }) => {
                    change.warnings.extend(versions_warning(&row.url, is_versioned).filter(|_| is_left));
                    change.lost_blobs += lost.blobs;
                    change.lost_images.extend(lost.images);
                    change.all_lost_named &= lost.all_named;
                }
                Err(why) if is_target && !wanted.accept_loss => {
                    let advice = "try again, or skip the comparison with --accept-loss";
                    return Err(conflict(format!("cannot compare the objects of {}: {why}; {advice}", row.url)));
                }
                Err(why) => change.warnings.push(unchecked(&why)),
            }
        }
        if change.lost_blobs == 0 || wanted.accept_loss { Ok(()) } else { Err(conflict(refusal(change))) }
    }

    async fn compare(&self, topology: &Topology, question: &BucketComparison) -> Result<ComparedBucket, String> {
        for node in self.answering(topology, &question.server.region) {
            if node.id == self.layers.consensus.node() {
                return question.run(self.layers.replication.buckets()).await;
            }
            if let Ok(answer) = self.layers.peers.ask(node.id, question, COMPARISON_TIMEOUT + PEER_TIMEOUT).await {
                return answer;
            }
        }
        Err("no node of the region with this version answers".to_owned())
    }
}

fn versions_warning(url: &str, is_versioned: Option<bool>) -> Option<String> {
    let is_versioned =
        is_versioned.filter(|is_versioned| *is_versioned || !portolan_meta::storage::hides_versions(url));
    let keeps = is_versioned.map_or(Some("may keep"), |is_versioned| is_versioned.then_some("keeps"))?;
    Some(format!(
        "{url} {keeps} versions of objects. The nodes delete those of blobs if the server permits it; check that at \
         the provider, because later purges do not reach this bucket"
    ))
}

fn refusal(StorageChange { lost_blobs, lost_images, all_lost_named, .. }: &StorageChange) -> String {
    let mut images = lost_images.iter().take(IMAGES_NAMED).cloned().collect::<Vec<_>>().join(", ");
    if images.is_empty() {
        images.push_str("unfinished pushes");
    } else if lost_images.len() > IMAGES_NAMED || !all_lost_named {
        images.push_str(" and others");
    }
    let blobs = if *lost_blobs == 1 { "1 blob".to_owned() } else { format!("{lost_blobs} blobs") };
    format!(
        "the server lacks the only copy of {blobs}, of {images}; copy the missing objects there, push or delete these \
         images, or give them up with --accept-loss. If a cache still has the blobs, the nodes restore them: try again"
    )
}

#[cfg(test)]
mod tests {
    use super::versions_warning;

    #[test]
    fn a_bucket_that_does_not_answer_about_versions_may_keep_them() {
        let warning = |url, is_versioned| versions_warning(url, is_versioned).unwrap_or_default();

        assert!(warning("s3://a", Some(true)).starts_with("s3://a keeps versions"));
        assert!(warning("s3://a", None).starts_with("s3://a may keep versions"));
        assert!(warning("gs://a", Some(false)).starts_with("gs://a may keep versions"));
        assert_eq!(warning("s3://a", Some(false)), "");
    }
}
