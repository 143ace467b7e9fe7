//! Removes safeguards from a node on purpose, to test the black-box tests.
//!
//! A test suite that has never failed proves nothing. Each [`Sabotage`] removes one safeguard of the node, and an
//! invariant of the tests has to detect it. The code of each safeguard has an `if` with [`is`], which is false unless
//! the process has called [`arm`]. Only the main function of `portolan-sabotaged` does (`chaos-tests/sabotaged/`). So
//! the tests run exactly the code that is released, and nothing in the environment or configuration of `portolan` can
//! remove a safeguard. `portolan` runs no node if the variable is set.
//!
//! ```text
//! cargo build --release -p portolan -p portolan-sabotaged
//! PORTOLAN_SABOTAGE=skip-fsync target/release/portolan-sabotaged dev
//! ```
//!
//! `dev` starts all nodes from its own binary, so all nodes of such a cluster have the same sabotage. `--version`, and
//! the versions in `GET /api/v1/cluster`, end with `SABOTAGED (skip-fsync)`.
//!
//! [`Sabotage`] describes each removed safeguard and its effect on clients. Summary, for clusters on loopback:
//!
//! | name | promise | fault | detected by |
//! |---|---|---|---|
//! | `ack-before-quorum` | P1, P2 | kill, pause or isolate the leader | reads of tags pushed meanwhile |
//! | `ack-before-copies` | P1, P6 | wipe a region during pushes of large layers | pulls with `--ack-regions 2` |
//! | `skip-fsync` | P1 | power loss at all nodes | pulls of acknowledged images |
//! | `tag-read-without-barrier` | P2 | none, or slow fsync | tag reads at another node right after a push |
//! | `read-index-without-announced` | P2 | none, `early_commit_rtt_ms` 0 | tag reads at the leader right after a push |
//! | `forget-kept-rows` | P2 | none | tag reads at a node that has read the tag before its last move |
//! | `guess-unknown` | P3 | slow fsync, or isolate a node | reads by digest at that node right after a push |
//! | `trust-peer-bytes` | P4 | rot, `verify_reads = "always"` | pulls at the holder, and at nodes without a copy |
//! | `complete-unproven` | P4 | rot, `verify_reads = "always"` | pulls at the holder; pulls of small blobs elsewhere |
//! | `serve-rot` | P4 | rot, `verify_reads = "always"` | pulls at the holder |
//! | `forget-edges` | P3, P8 | none, short `uploads.pin_ms` | pulls of tagged images |
//! | `delete-without-fence` | P8 | none, or slow fsync | reads by digest at another node right after a deletion |
//! | `trust-evidence` | P13 | pause a node, `--ack-regions 3` | a gated push whose signer is removed meanwhile |
//! | `no-dedupe` | P2 | none | reads and histories of tags that several clients move |
//! | `retry-under-new-sequence` | P2 | slow fsync | histories of tags that several clients move |
//! | `snapshot-without-applied` | P2 | kill a node until its log is purged | replica digests; reads at that node |
//! | `resume-off-by-one` | P4, P5 | none | pulls of blobs that were uploaded in chunks |
//! | `leave-uploads` | P10 | none | the `uploads/` folders after a cancelled or expired session |
//! | `drop-wake-ups` | P1, P3, P6 | none, or wipe a region | `GET /api/v1/wait` when the cluster is idle |
//! | `stale-unmarked` | P2, P7 | isolate a node | headers of tag reads and lists at that node |
//! | `take-old-copies` | P1 | restore a data folder from an older copy | the node runs |
//! | `drop-last-copies` | P1 | drain a node while the others cannot store copies | pulls of acknowledged images |
//! | `drop-votes-first` | P6 | drain a voter | the number of voters |
//! | `accept-removed` | P9 | remove a node | the node runs |
//! | `reuse-tokens` | P9 | none | a second node joins with the same token |
//! | `revoke-without-fence` | P11 | none, or slow fsync | pulls with a revoked secret at another node |
//! | `mount-without-right` | P11 | none | mounts from repositories that the client may not read |
//! | `trust-token-scopes` | P11 | none | requests with the token of a client that has lost its role |
//! | `collect-referenced` | P3, P8 | none, short `uploads.pin_ms` | pulls of tagged images |
//! | `collect-pinned` | P3, P8 | none | pushes of manifests right after their layers |
//! | `promise-expiring-pins` | P8 | none, short `uploads.pin_ms` | pushes that skip existing layers |
//! | `unlink-by-digest` | P1, P3 | none, short `uploads.pin_ms` | pulls of layers that were deleted and pushed again |
//! | `unlink-unapplied` | P1, P3 | none, short `uploads.pin_ms` | pulls of layers that were pushed again late |
//! | `skip-reclaims` | P8 | none, short `uploads.pin_ms` | the `blobs/` folders after deletions |
//! | `expire-moved-tags` | P8 | none, retention rules | tags that a rule keeps |
//! | `trash-without-edges` | P8 | none, short `uploads.pin_ms` | pulls of restored images |
//! | `ignore-floor` | P1, P8 | delayed proposals | the model of a bucket in the tests of `meta` |
//! | `record-before-put` | P1 | a bucket outage during pushes | the objects in the bucket |
//! | `plain-state` | encryption | none, an open upload | a search of the data folders for its last bytes |
//!
//! Nodes keep small blobs in memory, which hides damaged and missing files. Set `reads.cache_bytes` to 0 to detect
//! them.
//!
//! This crate does not contain the effects. They are in the code of each safeguard, marked by comments with
//! "Sabotaged:".
//!
//! Reading order: [`safeguard`] has the names, [`selection`] reads the selected one.

pub mod safeguard;
pub mod selection;

pub use safeguard::{Sabotage, UnknownSabotage};
pub use selection::{VARIABLE, arm, is, is_armed, selected};
