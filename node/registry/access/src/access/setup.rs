//! What access control knows about its node.

use portolan_auth::{AdminToken, AuthConfig};
use std::net::IpAddr;
use std::path::PathBuf;

/// The node, for access control and the audit log.
#[derive(Clone, Debug)]
pub struct AccessSetup {
    /// `[auth]`.
    pub auth: AuthConfig,
    /// The admin token of the node. Without it, no client is the admin.
    pub admin: Option<AdminToken>,
    /// Folder for `access.key`, `access/` and `audit/`.
    pub data_dir: PathBuf,
    /// Name of the node.
    pub node: String,
    /// Region of the node.
    pub region: String,
    /// The options of `portolan cluster join` for a node that admits clients like this one.
    pub join_options: String,
    /// Whether an address belongs to the machine of the node. Only its clients may use the admin token once the cluster
    /// has users.
    pub is_own_address: fn(IpAddr) -> bool,
}
