//! Asks one node for the status of the cluster, and the next one if that node stops answering.

use crate::client::{ClientError, NodeClient, ReportResponse};
use futures::{Stream, stream};
use portolan_registry::ClusterReport;
use std::time::Duration;

/// Time limit of a request. Another node answers sooner than one that hangs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The status of the cluster, from one of its nodes.
#[derive(Debug)]
pub(crate) struct StatusUpdate {
    pub(crate) report: ClusterReport,
    /// The report as JSON.
    pub(super) json: String,
    /// Address of the node.
    pub(super) server: String,
}

/// A client that changes to another node of the cluster when its node does not answer.
pub(crate) struct FailoverClient {
    client: NodeClient,
    /// The address that the user has given. It may be that of a load balancer.
    given: String,
    /// Id of the cluster; empty until it is known. A port of another machine may belong to another cluster.
    cluster_id: String,
    /// Addresses of the other nodes, in the order of the attempts.
    others: Vec<String>,
}

impl FailoverClient {
    /// Begins with the node of this client.
    pub(crate) fn new(client: NodeClient) -> Self {
        let given = client.server().to_owned();
        Self { client, given, cluster_id: String::new(), others: Vec::new() }
    }

    /// The client of the node that has answered last.
    pub(crate) const fn current(&self) -> &NodeClient {
        &self.client
    }

    /// Requests the status once per interval, for ever.
    pub(super) fn updates(self, interval: Duration) -> impl Stream<Item = Result<StatusUpdate, ClientError>> + Send {
        stream::unfold(self, move |mut client| async move {
            tokio::time::sleep(interval).await;
            Some((client.ask().await, client))
        })
    }

    /// See [`NodeClient::renew_trust`].
    ///
    /// # Errors
    /// Those of [`NodeClient::renew_trust`].
    pub(crate) fn renew_trust(&mut self) -> Result<(), ClientError> {
        self.client.renew_trust()
    }

    /// Requests the status from the current node, or else from the next one that answers.
    ///
    /// # Errors
    /// That of the current node, if no node answers.
    pub(crate) async fn ask(&mut self) -> Result<StatusUpdate, ClientError> {
        let error = match self.client.cluster().within(TIMEOUT).await {
            Ok(status) => return Ok(self.remember(status)),
            Err(error) if error.is_temporary() => error,
            Err(error) => return Err(error),
        };
        for server in self.others.clone() {
            let Ok(client) = self.client.for_server(&server) else { continue };
            if let Ok(status) = client.cluster().within(TIMEOUT).await
                && status.data.cluster_id == self.cluster_id
            {
                self.client = client;
                return Ok(self.remember(status));
            }
        }
        Err(error)
    }

    fn remember(&mut self, status: ReportResponse<ClusterReport>) -> StatusUpdate {
        let ReportResponse { data: report, json, .. } = status;
        self.cluster_id.clone_from(&report.cluster_id);
        self.others = other_servers(&report, &self.given);
        StatusUpdate { report, json, server: self.client.server().to_owned() }
    }
}

/// The registry addresses of the nodes after the one that has answered, those that answer it first, and then the given
/// address.
fn other_servers(report: &ClusterReport, given: &str) -> Vec<String> {
    let asked = report.nodes.iter().position(|node| node.id == report.asked);
    let (before, after) = report.nodes.split_at(asked.map_or(0, |asked| asked + 1));
    let mut nodes: Vec<_> = after.iter().chain(before).filter(|node| node.id != report.asked).collect();
    nodes.sort_by_key(|node| !node.answers);
    nodes.into_iter().filter_map(|node| node.registry.clone()).chain([given.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ClusterReport, FailoverClient, NodeClient, other_servers};
    use serde_json::{Value, json};
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// A report of the first of these nodes: their addresses, and whether they answer.
    fn report(cluster_id: &str, asked: u64, nodes: &[(Option<&str>, bool)]) -> Value {
        let node = |(id, (registry, answers)): (u64, &(Option<&str>, bool))| {
            json!({"id": id, "name": format!("n{id}"), "region": "eu", "role": "full", "voter": true, "state": "up",
                "version": "1", "registry": registry, "answers": answers})
        };
        let nodes: Vec<Value> = (1..).zip(nodes).map(node).collect();
        json!({"cluster_id": cluster_id, "epoch": 0, "term": 1, "leader": 1, "asked": asked, "nodes": nodes})
    }

    #[test]
    fn the_next_node_that_answers_is_asked_first() {
        let nodes = [(Some("a"), true), (Some("b"), true), (Some("c"), false), (None, true), (Some("e"), true)];
        let report: ClusterReport = serde_json::from_value(report("c", 2, &nodes)).unwrap();
        assert_eq!(other_servers(&report, "given"), ["e", "a", "c", "given"]);
    }

    /// Answers a number of requests with a body, one per connection, and then closes the port.
    fn serve(listener: TcpListener, body: Value, requests: usize) {
        std::thread::spawn(move || {
            for connection in listener.incoming().take(requests) {
                let mut connection = connection.unwrap();
                assert!(connection.read(&mut [0; 4_096]).unwrap() > 0);
                let body = body.to_string();
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
                connection.write_all((head + &body).as_bytes()).unwrap();
            }
        });
    }

    #[tokio::test]
    async fn another_node_of_the_same_cluster_takes_over() {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let urls = listeners.each_ref().map(|listener| format!("http://{}", listener.local_addr().unwrap()));
        let nodes = urls.each_ref().map(|url| (Some(url.as_str()), true));
        let [first, foreign, last] = listeners;
        serve(first, report("ours", 1, &nodes), 1);
        serve(foreign, report("other", 2, &nodes), 1);
        serve(last, report("ours", 3, &nodes), 2);
        let mut client = FailoverClient::new(NodeClient::new(&urls[0]).unwrap());
        for expected in [&urls[0], &urls[2], &urls[2]] {
            assert_eq!(client.ask().await.unwrap().server, *expected);
        }
        assert!(client.ask().await.unwrap_err().to_string().contains(&urls[2]), "no node is left");
    }
}
