//! Creates a cluster whose first node has the data of a backup.

use super::bucket::RestoreBucket;
use super::data::{RestoredData, restore_data};
use super::keys::RestoreSource;
use super::plan::{RestorePlan, choose, explain};
use crate::commands::init::NewCluster;
use crate::commands::new_node::NewNode;
use portolan_cli::cli::RestoreArgs;
use portolan_process::error::{CommandError, SetupError};
use portolan_trust::Authority;
use std::time::SystemTime;

/// A restored cluster, whose first node can start.
pub(super) struct RestoredCluster<'a> {
    pub(super) cluster: NewCluster<'a>,
    pub(super) data: RestoredData,
    pub(super) plan: RestorePlan,
}

/// Restores the data, and writes the files of the node. Changes nothing if the backup is damaged. `sample` is the
/// number of images for a trial.
///
/// # Errors
/// The target or the disk failed, or the backup is damaged.
pub(super) async fn restore_cluster<'a>(
    args: &'a RestoreArgs,
    source: &RestoreSource,
    node: &NewNode<'_>,
    sample: Option<usize>,
) -> Result<RestoredCluster<'a>, CommandError> {
    // A missing option, a port in use or a wrong certificate should not become apparent only after a long copy.
    let peer_address = node.peer_address(None)?;
    node.check_ports(&peer_address)?;
    node.check_client_certificate(&args.region, &peer_address)?;
    let plan = choose(&source.target, args.backup.as_deref(), args.at).await?;
    let bucket = RestoreBucket::open(args)?;
    let id = ulid::Ulid::generate().to_string();
    let data = match restore_data(source, &plan, (&node.restoring(), &id), args, bucket, sample).await {
        Ok(data) => data,
        Err(error) => {
            node.end_restoration(false)?;
            return Err(explain(&source.target, &plan.backup, plan.until_ms, error).await.into());
        }
    };
    let authority = Authority::create(&id, SystemTime::now()).map_err(SetupError::Trust)?;
    let regions = (args.region.as_str(), args.expect.as_slice());
    let cluster = NewCluster::create(node, id, regions, &authority, None, || node.adopt_restored());
    node.end_restoration(cluster.is_ok())?;
    Ok(RestoredCluster { cluster: cluster?, data, plan })
}
