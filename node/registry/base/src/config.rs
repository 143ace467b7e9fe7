//! Settings of the use cases: the tables `[uploads]`, `[limits]`, `[reads]`, `[deletes]`, `[audit]`, `[scan]`,
//! `[upstreams]` and `[webhooks]`.

use portolan_meta::policy::PartitionContract;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// All of it, one field per table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryConfig {
    /// `[uploads]`.
    pub uploads: UploadSettings,
    /// `[limits]`.
    pub limits: LimitSettings,
    /// `[reads]`.
    pub reads: ReadSettings,
    /// `[deletes]`.
    pub deletes: DeleteSettings,
    /// `[audit]`.
    pub audit: AuditSettings,
    /// `[scan]`.
    pub scan: ScanSettings,
    /// `[upstreams]`.
    pub upstreams: UpstreamNodeSettings,
    /// `[webhooks]`.
    pub webhooks: WebhookNodeSettings,
}

/// `[uploads]`: sessions and what a push waits for.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UploadSettings {
    /// Time after the last received byte at which an unfinished upload session expires.
    pub session_ttl_ms: u64,
    /// Interval at which expired upload sessions are removed.
    pub sweep_interval_ms: u64,
    /// Maximum number of upload sessions that a node stores. Requests for further sessions are refused with 429.
    pub sessions: usize,
    /// Time without data from the client after which the node aborts an upload request. The upload session keeps the
    /// bytes that have arrived.
    pub idle_timeout_ms: u64,
    /// Maximum time for which an upload request waits if the node that stores its upload session is down. After this
    /// time, the client gets 503.
    pub owner_wait_ms: u64,
    /// Maximum amount of a request body that a node keeps in memory while it forwards the request to the node that
    /// stores the upload session. If that node restarts, the forwarding node sends these bytes again.
    pub replay_bytes: usize,
    /// Time after the upload or mount of a blob for which the cluster keeps the blob even if no manifest refers to it.
    pub pin_ms: u64,
    /// Maximum time for which a write waits for a majority of the voters to commit it. After this time, the client gets
    /// 503.
    pub commit_timeout_ms: u64,
    /// Maximum time for which a push waits for the copies that the durability settings require. After this time, the
    /// push of a manifest is refused with `ACK_PENDING`, whereas the upload of a layer succeeds without those copies.
    /// If you raise this value, note that Docker and containerd close the connection after 30 s without a response.
    pub ack_timeout_ms: u64,
}

impl Default for UploadSettings {
    fn default() -> Self {
        Self {
            session_ttl_ms: 24 * 3600 * 1000,
            sweep_interval_ms: 60_000,
            sessions: 1024,
            idle_timeout_ms: 60_000,
            owner_wait_ms: 10_000,
            replay_bytes: 1 << 20,
            pin_ms: 24 * 3600 * 1000,
            commit_timeout_ms: 10_000,
            ack_timeout_ms: 15_000,
        }
    }
}

/// How many tags one push of a manifest may move.
pub const TAGS_PER_PUSH: usize = portolan_meta::limits::TAGS_PER_PUT;

/// `[limits]`: what one client may ask for. Those about connections are enforced by the HTTP floor.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitSettings {
    /// Maximum size of a manifest. A larger manifest is refused with 413. Values above 4 MiB act as 4 MiB.
    pub manifest_bytes: u64,
    /// Maximum size of a blob. A larger blob is refused with 413.
    pub blob_bytes: u64,
    /// Maximum number of entries in one page of a list, such as the tag list. A client that asks for more entries gets
    /// a page of this size, with a link to the next page.
    pub page_entries: usize,
    /// Maximum number of entries in one page of the referrers API.
    pub referrers_entries: usize,
    /// Maximum total size of the annotations and manifests in one page of the referrers API. Common clients accept
    /// responses of up to 4 MiB. An entry that alone exceeds this size gets a page of its own.
    pub referrers_bytes: u64,
    /// Maximum number of repositories in which the node searches for a blob if a mount request names no source
    /// repository.
    pub mount_sources: usize,
    /// Maximum number of open client connections. When a new connection exceeds this limit, the node closes the
    /// connections that have been idle longest.
    pub connections: usize,
    /// Maximum number of concurrent client requests. Further requests wait in a queue (see `queued_requests`).
    pub requests: usize,
    /// Maximum number of requests that wait because a concurrency limit is reached. A request waits up to 2 s, or up to
    /// 10 s if it carries data for an upload that has begun. While the queue is full, further requests are refused with
    /// 429 immediately.
    pub queued_requests: usize,
    /// Maximum number of concurrent upload requests with a body. Further requests are refused with 429. Over HTTP/2,
    /// each request may buffer 2 MiB in memory.
    pub uploads: usize,
    /// Maximum number of concurrent blob downloads. Further downloads are refused with 429. Each download needs up to
    /// about 1 MiB of memory. Downloads that read ahead need more memory: see `storage.read_batch_bytes`.
    pub downloads: usize,
    /// Maximum number of byte ranges in one request for a blob. A request with more ranges is refused with 400. podman
    /// asks for up to 1,024 ranges, and retries with fewer if it is refused.
    pub ranges: usize,
    /// Maximum number of concurrent requests that wait until an image has arrived in other regions. Further requests
    /// are refused with 429.
    pub waits: usize,
    /// Maximum number of concurrent requests for reports about images, repositories, and the data that a failure would
    /// lose. Further requests are refused with 429.
    pub reports: usize,
    /// Maximum number of requests per second that one user or robot account may send to this node. For clients without
    /// credentials, the limit applies to each IP address. A request above the limit is delayed by up to a second, and
    /// is refused with 429 if it would have to wait longer. `0`: no limit.
    pub principal_requests: u32,
    /// Maximum number of bytes per second that one user or robot account may push and pull through this node. `0`: no
    /// limit.
    pub principal_bytes: u64,
    /// Time after which the node closes an idle client connection. The default is longer than the idle timeout of
    /// common load balancers, so that a load balancer does not send a request on a connection that the node is closing.
    pub idle_timeout_ms: u64,
    /// Time limit for a client to send the headers of a request.
    pub header_timeout_ms: u64,
    /// Time for which a client may stop reading a response before the node closes the connection.
    pub stall_timeout_ms: u64,
}

impl Default for LimitSettings {
    fn default() -> Self {
        Self {
            manifest_bytes: 4 << 20,
            blob_bytes: 1 << 40,
            page_entries: 10_000,
            referrers_entries: 500,
            referrers_bytes: 3 << 20,
            mount_sources: 64,
            connections: 4096,
            requests: 2048,
            queued_requests: 1024,
            uploads: 256,
            downloads: 1024,
            ranges: 1024,
            waits: 256,
            reports: 32,
            principal_requests: 0,
            principal_bytes: 0,
            idle_timeout_ms: 620_000,
            header_timeout_ms: 30_000,
            stall_timeout_ms: 60_000,
        }
    }
}

/// `[reads]`: how fresh answers are, and what is kept in memory for them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReadSettings {
    /// Maximum time for which a read of a tag or of a list waits for the confirmation that the node's metadata is
    /// current. After this time, `without_leader` decides what the client gets.
    pub linearizable_timeout_ms: u64,
    /// Maximum time for which a pull waits while no node with a copy of the blob can be reached. After this time, the
    /// client gets 503.
    pub holder_wait_ms: u64,
    /// What a read of a tag or of a list returns while the node cannot reach a leader: `serve-stale` (the last state
    /// that the node knows, marked with a `Warning` header) or `fail` (503). A setting of the repository overrides this
    /// key.
    pub without_leader: PartitionContract,
    /// Maximum number of committed Raft log entries that a node may still have to apply. If the node lags further
    /// behind, `/readyz` reports that the node is not ready.
    pub ready_lag_entries: u64,
    /// Maximum time after its start for which a node reports at `/readyz` that it is not ready because it has not
    /// reached a majority of the voters. After this time, the node reports that it is ready without a majority, so that
    /// it can serve pulls.
    pub ready_wait_ms: u64,
    /// Whether this node uses a lease to answer tag reads without a round trip, in repositories with `--tag-reads
    /// local`. Set this key to `false` if a hypervisor may freeze the machine together with its clock, because the node
    /// could then return an outdated tag.
    pub leases: bool,
    /// Memory for caching manifests and small blobs that clients have pulled recently. Deleted and purged content may
    /// remain in this memory until other content replaces it, but the node never serves deleted content. `0`: the node
    /// reads every manifest and blob from its disk.
    pub cache_bytes: u64,
}

impl Default for ReadSettings {
    fn default() -> Self {
        Self {
            linearizable_timeout_ms: 1000,
            without_leader: PartitionContract::default(),
            ready_lag_entries: 10_000,
            ready_wait_ms: 10_000,
            leases: true,
            holder_wait_ms: 5_000,
            cache_bytes: 32 << 20,
        }
    }
}

/// `[deletes]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeleteSettings {
    /// Maximum time for which a delete request waits until the other nodes have applied the deletion. The `Warning`
    /// header of the response names the nodes that have not confirmed the deletion in this time.
    pub fence_timeout_ms: u64,
    /// Time for which the cluster keeps the blobs of a deleted manifest after the manifest has left the trash. If
    /// `uploads.pin_ms` is longer, the cluster keeps the blobs for that time instead.
    pub grace_ms: u64,
    /// Pause between two runs of the garbage collection, in which the leader removes expired and unreferenced content.
    /// If the search for such content takes long, the leader extends the pause.
    pub gc_interval_ms: u64,
}

impl Default for DeleteSettings {
    fn default() -> Self {
        Self { fence_timeout_ms: 2000, grace_ms: 24 * 3600 * 1000, gc_interval_ms: 600_000 }
    }
}

/// `[audit]`: the audit log of this node. There is none in the mode `open`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditSettings {
    /// Maximum total size of the audit log files, which are in `audit/` in the data folder. Above this size, the node
    /// removes the oldest files.
    pub keep_bytes: u64,
    /// Percentage of the permitted pulls that the audit log records. This sampling does not apply to refused pulls or
    /// to other requests.
    pub pulls_percent: u8,
    /// Whether the node refuses requests that change something while it cannot write its audit log. The node serves
    /// pulls in either case.
    pub required: bool,
    /// Address (`host:port`) of a syslog server to which the node sends the audit log over TLS.
    pub syslog: Option<String>,
    /// URL to which the node sends the audit log in the JSON encoding of OTLP, such as
    /// `https://collector:4318/v1/logs`.
    pub otlp: Option<String>,
    /// CA certificates that verify the `syslog` and `otlp` servers, in a PEM file. If this key is not set, the node
    /// uses the CA certificates of the operating system.
    pub ca: Option<PathBuf>,
    /// Client certificate that the node presents to the `syslog` and `otlp` servers, in a PEM file.
    pub cert: Option<PathBuf>,
    /// Private key of the client certificate, in a PEM file.
    pub key: Option<PathBuf>,
}

impl Default for AuditSettings {
    fn default() -> Self {
        Self {
            keep_bytes: 1 << 30,
            pulls_percent: 100,
            required: false,
            syslog: None,
            otlp: None,
            ca: None,
            cert: None,
            key: None,
        }
    }
}

/// `[scan]`: vulnerability scans on this node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScanSettings {
    /// Absolute path of the Trivy program. A full node scans images only if this key is set.
    pub trivy: Option<PathBuf>,
    /// Number of images that the node scans at the same time, at most 64.
    pub jobs: usize,
    /// Folder for the layers of running scans, for example on a tmpfs. If this key is not set, the node uses its data
    /// folder. A node with encrypted disks scans only if this key is set, because a scan writes unencrypted layers.
    pub work_dir: Option<PathBuf>,
    /// Time limit of one run of Trivy.
    pub timeout_ms: u64,
    /// Maximum memory of one run of Trivy. Trivy uses this memory in addition to the memory of the node's own process.
    pub memory_bytes: u64,
    /// Maximum total size of the unpacked layers of an image that the node scans.
    pub image_bytes: u64,
    /// Whether the node scans although it cannot use Landlock. Trivy then parses untrusted images without a sandbox,
    /// and can read the keys of the node.
    pub allow_unsandboxed: bool,
}

impl Default for ScanSettings {
    fn default() -> Self {
        Self {
            trivy: None,
            jobs: 1,
            work_dir: None,
            timeout_ms: 900_000,
            memory_bytes: 2 << 30,
            image_bytes: 20 << 30,
            allow_unsandboxed: false,
        }
    }
}

/// `[upstreams]`: caches and migrations on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UpstreamNodeSettings {
    /// Names of the credential helpers that upstreams and downstreams may select with `--credential-helper NAME`, such
    /// as `["ecr-login"]`. The node runs `docker-credential-NAME` from its `PATH`.
    pub credential_helpers: Vec<String>,
}

/// `[webhooks]`: deliveries from this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebhookNodeSettings {
    /// Hosts with a private address to which the webhooks of users with the role maintainer may post over HTTPS, such
    /// as `["ci.corp.example:443"]`.
    pub allow_hosts: Vec<String>,
}

/// Milliseconds from the configuration.
pub const fn ms(value: u64) -> Duration {
    Duration::from_millis(value)
}
