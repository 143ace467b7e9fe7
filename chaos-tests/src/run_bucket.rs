//! The bucket of a run, in which the first region keeps its blobs.

use crate::Result;
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::cluster::Cluster;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The ways in which a bucket fails, with their descriptions.
const OUTAGES: [(BucketFault, &str); 5] = [
    (BucketFault::Deny, "denies access"),
    (BucketFault::LoseResponse, "executes requests without a response"),
    (BucketFault::Hang, "hangs"),
    (BucketFault::Close, "closes connections"),
    (BucketFault::SlowDown, "throttles all requests"),
];

pub struct RunBucket {
    pub server: Minio,
    pub region: String,
    outages: AtomicUsize,
}

impl RunBucket {
    /// Starts a server, and makes it the storage of the region of node 0.
    pub(crate) async fn set(cluster: &Cluster) -> Result<Self> {
        let (server, region) = (Minio::start().await?, cluster.nodes()[0].region.clone());
        let options = server.arguments(&region);
        let mut arguments = vec!["storage", "set", &region, "--wait"];
        arguments.extend(options.iter().map(String::as_str));
        cluster.command(0, &arguments).await?;
        Ok(Self { server, region, outages: AtomicUsize::new(0) })
    }

    /// Begins the next kind of outage, and returns its description.
    pub(crate) fn begin_outage(&self) -> &'static str {
        let (fault, description) = OUTAGES[self.outages.fetch_add(1, Ordering::Relaxed) % OUTAGES.len()];
        self.server.proxy.set_fault(fault);
        description
    }

    /// The digest of each object in order, without checksum tables. This works during an outage too.
    pub(crate) async fn digests(&self) -> Result<Vec<String>> {
        let prefix = format!("{}/blobs/", self.region);
        let digest = |key: &str| Some(key.strip_prefix(&prefix)?.rsplit_once('/')?.0.replace('/', ":"));
        let objects = self.server.list(&prefix).await?;
        Ok(objects
            .iter()
            .filter(|object| !object.key.contains(".sum"))
            .filter_map(|object| digest(&object.key))
            .collect())
    }
}
