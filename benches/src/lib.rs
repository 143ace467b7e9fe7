//! Benchmarks of complete processes, measured from the outside. They do not import code of the node.
//!
//! There are nine programs: `portolan-bench` measures a cluster (start, memory, transfer, failover, bucket),
//! `portolan-compare` compares Portolan with other registries and nginx under the same load, `portolan-geo` measures
//! replication and pulls across regions, `portolan-members` measures joins and removals of nodes, `portolan-access`
//! measures access control, `portolan-deletion` measures the deletion of images, `portolan-recovery` measures
//! backups and restorations, `portolan-sites` measures a hub, and `portolan-deltas` slow links. Reading order:
//!
//! - [`report`]: collects and prints results;
//! - [`peer`]: the servers for comparison; [`certificate`]: TLS for them;
//! - [`transfer`]: pushes and pulls of large blobs; [`token`]: access tokens of robots and users;
//! - [`scenario`], [`failover`], [`model`], [`bucket`] and [`small_site`]: the scenarios of `portolan-bench`;
//! - [`compare`]: the scenarios of `portolan-compare`;
//! - [`geo`]: the scenarios of `portolan-geo`;
//! - [`members`]: the scenarios of `portolan-members`;
//! - [`access`]: the scenarios of `portolan-access`;
//! - [`deletion`]: the scenarios of `portolan-deletion`;
//! - [`recovery`]: the scenarios of `portolan-recovery`. The last six programs write the same page;
//! - [`sites`]: the phases of `portolan-sites`; [`deltas`]: the deliveries of `portolan-deltas`.
//!
//! `portolan-test-kit` starts the clusters, emulates the WAN and draws the charts.

pub mod access;
pub mod bucket;
pub mod certificate;
pub mod compare;
pub mod deletion;
pub mod deltas;
pub mod failover;
pub mod geo;
pub mod members;
pub mod model;
pub mod peer;
pub mod recovery;
pub mod report;
pub mod scenario;
pub mod sites;
pub mod small_site;
pub mod token;
pub mod transfer;
