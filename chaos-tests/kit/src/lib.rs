//! Starts real `portolan` processes for tests and benchmarks, emulates a WAN between them, and draws reports.
//!
//! The only crate of the node that is used here is `oci`, for digests, so that a test sees exactly what a user sees.
//! The scenarios, faults and invariants of the chaos tests are in `portolan-chaos-tests`, which uses this crate.
//! Reading order:
//!
//! - [`cluster`] starts `portolan dev`, and kills and restarts its nodes; [`binary`] finds the program, and [`ports`]
//!   reserves ports;
//! - [`production`] installs a cluster on machines as the manual says, with TLS, roles and a load balancer;
//! - [`client`] is a small registry client on plain HTTP, and [`wait`] waits for conditions;
//! - [`image`] generates images, and [`layout`] writes them as OCI layouts for real clients;
//! - [`content`] generates content from a seed, [`study`] draws sizes and popularity as in production, and
//!   [`large_blob`] pushes and pulls blobs that do not fit into memory;
//! - [`metrics`] and [`process`] read the metrics and the resource usage of nodes, [`data_folder`] their files, and
//!   [`state_hash`] compares their metadata; [`samples`] searches files for pushed bytes;
//! - [`forget`] is a disk that loses unsynced data, [`tmpfs`] mounts small disks, and [`cgroup`] limits memory;
//! - [`sickness`] stalls the syncs of a single node, or cuts it off;
//! - [`site`] is a cluster that follows another one over a link that can fail;
//! - [`allocations`] counts the allocations of nodes;
//! - [`wan`] emulates a WAN between network namespaces, and [`geo`] runs a cluster on it;
//! - [`balancer`] runs haproxy in front of a cluster, [`otlp`] collects the traces of the nodes, and [`faulty_server`]
//!   is a server whose uploads fail; [`bucket`] has servers for object storage;
//! - [`tool`] runs other programs with a time limit, [`podman`] containers, [`installed`] machines with systemd, and
//!   [`kubernetes`] a cluster for containers; [`browser`] controls Chromium;
//! - [`report`] draws pages, charts and tables.

pub mod allocations;
pub mod balancer;
pub mod binary;
pub mod browser;
pub mod bucket;
pub mod cgroup;
pub mod client;
pub mod cluster;
pub mod content;
pub mod data_folder;
pub mod faulty_server;
pub mod forget;
pub mod geo;
pub mod image;
pub mod installed;
pub mod kubernetes;
pub mod large_blob;
pub mod layout;
mod login;
pub mod metrics;
pub mod otlp;
pub mod plain_http;
pub mod podman;
pub mod ports;
pub mod process;
pub mod production;
pub mod report;
pub mod samples;
mod seed;
mod shim;
pub mod sickness;
pub mod site;
pub mod state_hash;
pub mod study;
pub mod tmpfs;
pub mod tool;
pub mod wait;
pub mod wan;

pub use seed::seed;

/// Any failure in the environment of a test. Tests only print it.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A result with an error that is only printed.
pub type Result<T> = std::result::Result<T, Error>;
