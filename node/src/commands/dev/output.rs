//! The output of `portolan dev` when the cluster is ready.

use super::access::{DevAdmin, admin_token};
use crate::commands::local_cluster::NodePlan;
use portolan_cli::client::NodeClient;
use portolan_cli::commands::status::leader;
use portolan_cli::commands::terminal::{Colour, paint, table};
use portolan_config::own_address::plain_server;
use serde::Serialize;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

/// A node in the JSON output.
#[derive(Serialize)]
struct NodeLine<'a> {
    id: u64,
    name: &'a str,
    region: &'a str,
    registry: String,
    ops: String,
    peer: String,
    pid: u32,
    data: String,
}

/// Renders the nodes as one line of JSON, with the admin if there is one.
pub(crate) fn json(nodes: &[NodePlan], pids: &[u32], admin: Option<&DevAdmin>) -> String {
    let lines: Vec<NodeLine<'_>> = nodes
        .iter()
        .zip(pids)
        .map(|(node, pid)| NodeLine {
            id: node.id,
            name: &node.name,
            region: &node.region,
            registry: node.public.to_string(),
            ops: node.ops.to_string(),
            peer: node.peer.to_string(),
            pid: *pid,
            data: node.folder.display().to_string(),
        })
        .collect();
    let mut line = serde_json::json!({ "nodes": lines });
    if let Some(admin) = admin {
        line["admin"] = serde_json::json!(admin);
    }
    line.to_string()
}

/// Renders the nodes as a table, and marks the leader. An enforced cluster shows it only to an admin, who may be
/// unknown here.
pub(crate) async fn ready_table(nodes: &[NodePlan], took: Duration, admin: Option<&DevAdmin>) -> String {
    let client = |node: &NodePlan| {
        let address = plain_server(node.public);
        match admin.map(DevAdmin::credential).or_else(|| admin_token(node).ok()) {
            Some(credential) => NodeClient::signed_in(&address, credential),
            None => NodeClient::new(&address),
        }
    };
    let cluster = match nodes.first().map(client) {
        Some(Ok(client)) => client.cluster().await.ok().map(|status| status.data),
        _ => None,
    };
    let mut rows = table(&["NODE", "REGION", "REGISTRY", "HEALTH AND METRICS", "VOTES", ""]);
    for node in nodes {
        let report = cluster.as_ref().and_then(|cluster| cluster.nodes.iter().find(|row| row.id == node.id));
        let is_leader = cluster.as_ref().and_then(leader).is_some_and(|leader| leader.id == node.id);
        rows.add_row([
            node.name.clone(),
            node.region.clone(),
            node.public.to_string(),
            format!("http://{}/metrics", node.ops),
            report.map_or("-", |row| if row.voter { "yes" } else { "no" }).to_owned(),
            if is_leader { "leader".to_owned() } else { String::new() },
        ]);
    }
    let title = paint(&format!("ready after {:.1} s", took.as_secs_f32()), Colour::Good);
    format!("{title}\n\n{}", rows.trim_fmt())
}

/// The address of the console, and commands that the user can try next.
pub(crate) fn hints(nodes: &[NodePlan], data: &Path, demo_image: Option<&str>, admin: Option<&DevAdmin>) -> String {
    let (Some(first), Some(last)) = (nodes.first(), nodes.last()) else {
        return String::new();
    };
    let sign_in = if admin.is_some() { "        (sign in with the name and secret below)" } else { "" };
    let scheme = if first.public.ip().is_loopback() { "" } else { "http://" };
    let last_name = &last.name;
    let [first, last] = [first, last].map(docker_host);
    let demo = demo_image
        .map_or_else(String::new, |image| format!("  docker pull {last}/{image} && docker run --rm {last}/{image}\n"));
    let mut login = String::new();
    if let Some(DevAdmin { name, secret }) = admin {
        // Docker stores a login for each address.
        let mut hosts = vec![&first, &last];
        hosts.dedup();
        for host in hosts {
            login.push_str(&format!("  docker login {host} -u {name} -p {secret}\n"));
        }
    }
    format!(
        "\nConsole: http://{first}/ui/{sign_in}\n\n\
         Try:\n{login}{demo}  docker pull busybox && docker tag busybox {first}/try/busybox && \
         docker push {first}/try/busybox\n  \
         docker pull {last}/try/busybox        (from {last_name})\n  \
         portolan cluster status --server {scheme}{first}\n\n\
         Logs and configuration files are in {}. Ctrl-C stops the cluster; the next start keeps its data.",
        data.display()
    )
}

/// The host of a node in docker's commands: its clients use plain HTTP for `localhost`. That name does not reach
/// other loopback addresses.
fn docker_host(node: &NodePlan) -> String {
    if node.public.ip() == Ipv4Addr::LOCALHOST || node.public.ip() == Ipv6Addr::LOCALHOST {
        format!("localhost:{}", node.public.port())
    } else {
        node.public.to_string()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DevAdmin, NodePlan, hints, json};
    use portolan_meta::row::NodeRole;

    #[test]
    fn the_json_line_has_the_documented_keys() {
        let node = NodePlan {
            id: 1,
            name: "eu-1".to_owned(),
            region: "eu".to_owned(),
            role: NodeRole::Full,
            public: "127.0.0.1:5001".parse().unwrap(),
            peer: "127.0.0.1:7001".parse().unwrap(),
            ops: "127.0.0.1:9101".parse().unwrap(),
            folder: "/data/eu-1".into(),
            launcher: Vec::new(),
        };
        let line = json(std::slice::from_ref(&node), &[77], None);
        assert!(!line.contains('\n'));
        let parsed: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(
            parsed,
            serde_json::json!({"nodes": [{
                "id": 1, "name": "eu-1", "region": "eu", "registry": "127.0.0.1:5001", "ops": "127.0.0.1:9101",
                "peer": "127.0.0.1:7001", "pid": 77, "data": "/data/eu-1",
            }]})
        );
        let admin = DevAdmin { name: "admin".to_owned(), secret: "ptl_x".to_owned() };
        let nodes = [node];
        let line: serde_json::Value = json(&nodes, &[77], Some(&admin)).parse().unwrap();
        assert_eq!(line["admin"], serde_json::json!({"name": "admin", "secret": "ptl_x"}));
        let login = "  docker login localhost:5001 -u admin -p ptl_x\n";
        for (admin, expected) in [(Some(&admin), true), (None, false)] {
            let hints = hints(&nodes, std::path::Path::new("/data"), None, admin);
            assert_eq!(hints.contains(login), expected, "{hints}");
            assert!(hints.starts_with("\nConsole: http://localhost:5001/ui/"), "{hints}");
        }
        let nodes = nodes.map(|node| NodePlan { public: "127.0.0.9:6001".parse().unwrap(), ..node });
        assert!(hints(&nodes, std::path::Path::new("/data"), None, None).contains("http://127.0.0.9:6001/ui/\n"));
    }
}
