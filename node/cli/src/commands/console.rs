//! `portolan console`: the address of the web console, and a link that creates an admin there.

use super::formatting::{minute, now_ms};
use super::terminal::print_line;
use crate::cli::{QueryArgs, ServerArgs};
use crate::client::NodeClient;
use crate::credentials::is_local;
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_auth::AdminToken;
use portolan_config::own_address::{host_name, is_loopback};
use portolan_config::text_file::read_text;
use portolan_meta::id::NodeId;
use portolan_process::admin::{candidate_folders, read_token};
use portolan_process::error::CommandError;
use portolan_registry::AccessReport;
use portolan_units::time::rfc3339;
use serde_json::json;
use url::Url;

/// Where a browser finds the console.
struct ConsoleAddress {
    /// URL of the node.
    node: String,
    link: Option<AdminLink>,
}

/// A link that creates an admin.
struct AdminLink {
    url: String,
    ends_at: String,
}

/// Prints the address of the console. If this machine has the admin token of the node, also prints a link with which a
/// browser creates an admin.
///
/// # Errors
/// Fails if the node does not answer, or a given file cannot be read.
pub async fn run(args: &QueryArgs) -> Result<(), CommandError> {
    let console = find(&args.server).await?;
    Ok(print_line(&if args.json { to_json(&console) } else { render(&console, &host_name()) })?)
}

async fn find(args: &ServerArgs) -> Result<ConsoleAddress, CommandError> {
    let client = NodeClient::from_args(args)?;
    let access = client.call(&READ_ACCESS, &[]).await?.data;
    let token = match &args.token_file {
        Some(file) => Some(read_text(file).map_err(CommandError::file(file))?),
        None => own_token(&client, &access).await,
    };
    let node = reachable_url(&client).await;
    let link = token.as_deref().and_then(AdminToken::new).map(|token| {
        let now_ms = now_ms();
        let url = format!("{node}/ui/welcome?code={}", token.link_code(now_ms));
        AdminLink { url, ends_at: rfc3339(now_ms + AdminToken::LINK_MS) }
    });
    Ok(ConsoleAddress { node, link })
}

/// The admin token in the data folder of the node, if this user may read it. A link for a node on another machine would
/// reveal its code to that machine.
async fn own_token(client: &NodeClient, access: &AccessReport) -> Option<String> {
    let (host, port) = client.host();
    if !is_local(&host, port).await {
        return None;
    }
    let (folders, node) = (candidate_folders(&access.node), NodeId(access.node_id));
    folders.iter().find_map(|folder| read_token(folder, &access.cluster_id, node).ok())
}

/// The URL of the node. An address that only this machine reaches is replaced by that for other clients, if this user
/// may read it.
async fn reachable_url(client: &NodeClient) -> String {
    let given = client.route().origin();
    if !is_loopback(&given) {
        return given;
    }
    let Ok(cluster) = client.cluster().await.map(|status| status.data) else { return given };
    let asked = cluster.nodes.into_iter().find(|node| node.id == cluster.asked);
    let known = asked.and_then(|node| node.registry);
    known.map_or(given, |url| url.trim_end_matches('/').to_owned())
}

fn to_json(console: &ConsoleAddress) -> String {
    let json = match &console.link {
        Some(link) => json!({"url": link.url, "ends_at": link.ends_at}),
        None => json!({"url": format!("{}/ui/", console.node), "ends_at": null}),
    };
    json.to_string()
}

fn render(console: &ConsoleAddress, machine: &str) -> String {
    let node = &console.node;
    let mut text = format!("{node}/ui/\n\n");
    text.push_str(&match &console.link {
        Some(AdminLink { url, ends_at }) => {
            format!("This link creates an admin. It works once, until {}:\n{url}", minute(ends_at))
        }
        None => {
            "If no admin can sign in there, run this command on the machine of the node, as a user who may read its \
                 data folder. It then prints a link that creates an admin."
                .to_owned()
        }
    });
    if let Some((host, port)) = loopback_port(node) {
        text.push_str(&format!(
            "\n\nOnly browsers on this machine reach the address. On another machine, run this first:\n\
             ssh -L {port}:{host}:{port} {machine}"
        ));
    }
    text
}

/// Host and port of a URL that only this machine reaches.
fn loopback_port(url: &str) -> Option<(String, u16)> {
    let parsed = Url::parse(url).ok().filter(|_| is_loopback(url))?;
    Some((parsed.host_str()?.to_owned(), parsed.port_or_known_default()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{AdminLink, AdminToken, ConsoleAddress, find, render, to_json};
    use crate::cli::{CredentialArgs, ServerArgs};
    use crate::fake_node::{error_body, serve};
    use serde_json::{Value, json};

    /// A node whose address for other clients is `registry`. `None`: the command may not read the status.
    fn node(registry: Option<&'static str>) -> String {
        serve(move |request| match (request.line.as_str(), registry) {
            ("GET /api/v1/access", _) => {
                let access = json!({"mode": "open", "cluster_id": "c", "node": "eu-1", "node_id": 2,
                    "cut_off_limit_ms": null, "providers": []});
                (200, access.to_string())
            }
            ("GET /api/v1/cluster", Some(registry)) => {
                let node = json!({"id": 2, "name": "eu-1", "region": "eu", "role": "full", "voter": true,
                    "state": "up", "version": "1", "registry": registry});
                let report =
                    json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "asked": 2, "nodes": [node]});
                (200, report.to_string())
            }
            _ => (403, error_body("DENIED", "you lack the role auditor")),
        })
    }

    #[tokio::test]
    async fn the_link_has_an_address_that_others_reach_and_a_code_of_the_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "t0ken\n").unwrap();
        for registry in [Some("http://10.0.1.10:5000/"), None] {
            let server = node(registry);
            let expected = registry.map_or(format!("http://{server}"), |url| url.trim_end_matches('/').to_owned());
            let token_file = Some(file.path().to_owned());
            let args = ServerArgs { server, ca: None, credentials: CredentialArgs::default(), token_file };
            let console = find(&args).await.unwrap();
            assert_eq!(console.node, expected);
            let link = console.link.unwrap();
            let code = link.url.strip_prefix(&format!("{expected}/ui/welcome?code=")).unwrap();
            assert!(AdminToken::new("t0ken").unwrap().verify_link_code(code).is_some(), "{code}");
        }
    }

    #[test]
    fn the_output_has_the_link_with_its_end_or_the_way_to_get_one() {
        let link = || {
            let ends_at = "2026-12-24T15:04:05.000Z".to_owned();
            Some(AdminLink { url: "http://eu1:5000/ui/welcome?code=1.A.B".to_owned(), ends_at })
        };
        for (node, link, parts, is_remote) in [
            ("http://eu1:5000", link(), &["code=1.A.B", "until 2026-12-24 15:04 UTC"][..], true),
            ("http://127.0.0.1:5001", link(), &["code=1.A.B", "ssh -L 5001:127.0.0.1:5001 host-7"], false),
            ("http://[::1]:5001", None, &["run this command on the machine", "ssh -L 5001:[::1]:5001 host-7"], false),
        ] {
            let console = ConsoleAddress { node: node.to_owned(), link };
            let text = render(&console, "host-7");
            assert!(
                text.starts_with(&format!("{node}/ui/\n")) && parts.iter().all(|part| text.contains(part)),
                "{text}"
            );
            assert_eq!(text.contains("ssh"), !is_remote, "{text}");
            let json: Value = serde_json::from_str(&to_json(&console)).unwrap();
            assert_eq!(json["ends_at"].is_null(), console.link.is_none(), "{json}");
        }
    }
}
