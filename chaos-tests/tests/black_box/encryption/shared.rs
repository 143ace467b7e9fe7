//! Clusters with a master key, and searches of their data folders.

use portolan_test_kit::cluster::{Cluster, MasterKeyFile, Options, fast_changes};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::{Result, wait};
use std::time::Duration;

pub(crate) const WITHIN: Duration = Duration::from_secs(120);
pub(crate) const REPO: &str = "team/app";

/// Options for one node in each of these regions.
pub(crate) fn options(regions: &[&'static str], key: &MasterKeyFile) -> Options {
    let mut options = Options { regions: regions.to_vec(), nodes_per_region: 1, ..Options::patient() };
    options.environment.extend(fast_changes());
    options.with_master_key(key)
}

/// Fails if a data folder has a sample, or a blob file that is not encrypted.
pub(crate) fn check_encrypted(cluster: &Cluster, samples: &Samples) -> Result<()> {
    for node in cluster.nodes() {
        samples.check_absent(&node.data)?;
        assert_eq!(blob_files(&node.data)?.into_iter().find(|file| !file.is_encrypted()), None);
    }
    Ok(())
}

/// Waits until each of these nodes has all contents as plain text.
pub(crate) async fn wait_plain(cluster: &Cluster, nodes: &[usize], samples: &Samples) -> Result<()> {
    for data in nodes.iter().map(|node| &cluster.nodes()[*node].data) {
        let search = async || samples.check_present(data).map_err(|error| error.to_string());
        wait::until("plain copies", WITHIN, search).await?;
    }
    Ok(())
}
