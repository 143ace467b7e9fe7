//! Checks that the ports of `portolan dev` are free, before a node starts.

use crate::commands::local_cluster::NodePlan;
use portolan_process::error::CommandError;
use std::io;
use std::net::TcpListener;

/// Checks every port of every node.
///
/// # Errors
/// Fails with every port that is in use, and the option that changes it.
pub(crate) fn check(nodes: &[NodePlan]) -> Result<(), CommandError> {
    let mut in_use = Vec::new();
    for node in nodes {
        for (traffic, offset, address) in
            [("registry", "", node.public), ("peer", "+2000", node.peer), ("ops", "+4100", node.ops)]
        {
            let Err(error) = TcpListener::bind(address) else { continue };
            // Such an address may be valid where the launcher runs the node. If it is not, the node reports the error.
            if error.kind() != io::ErrorKind::AddrInUse {
                continue;
            }
            let at = node.id - 1;
            in_use.push(format!(
                "port {} on {} is in use, but {traffic} traffic of {} needs it (--base-port{offset}+{at}); choose \
                 another --base-port",
                address.port(),
                address.ip(),
                node.name,
            ));
        }
    }
    if in_use.is_empty() { Ok(()) } else { Err(CommandError::PortsTaken(in_use)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{NodePlan, check};
    use portolan_meta::row::NodeRole;
    use std::net::TcpListener;

    #[test]
    fn a_port_in_use_is_reported_with_the_option_that_changes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let free = "127.0.0.1:0".parse().unwrap();
        let node = NodePlan {
            id: 3,
            name: "ap-south-1".to_owned(),
            region: "ap-south".to_owned(),
            role: NodeRole::Full,
            public: free,
            peer: listener.local_addr().unwrap(),
            ops: free,
            folder: "/unused".into(),
            launcher: Vec::new(),
        };
        let error = check(std::slice::from_ref(&node)).unwrap_err().to_string();
        let port = listener.local_addr().unwrap().port();
        assert!(error.contains(&format!("port {port} on 127.0.0.1 is in use")), "{error}");
        assert!(error.contains("peer traffic of ap-south-1 needs it (--base-port+2000+2)"), "{error}");
        drop(listener);
        check(&[node]).unwrap();
    }
}
