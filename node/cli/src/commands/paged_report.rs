//! Reports that come in pages.

use crate::client::{NodeClient, ReportResponse};
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_process::error::CommandError;
use portolan_registry::{GrantsReport, HoldsReport, PrincipalsReport};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Number of entries per request.
const PAGE_SIZE: &str = "1000";

/// A page with the position of the next one.
pub(super) trait PagedReport: DeserializeOwned + Serialize {
    /// Adds the entries of the next page.
    fn append(&mut self, page: Self);

    /// Takes the value of `after` for the next page; `None` if this is the last one.
    fn take_next(&mut self) -> Option<String>;
}

impl PagedReport for PrincipalsReport {
    fn append(&mut self, page: Self) {
        self.principals.extend(page.principals);
        self.next = page.next;
    }

    fn take_next(&mut self) -> Option<String> {
        self.next.take()
    }
}

impl PagedReport for GrantsReport {
    fn append(&mut self, page: Self) {
        self.grants.extend(page.grants);
        self.next = page.next;
    }

    fn take_next(&mut self) -> Option<String> {
        self.next.take()
    }
}

impl PagedReport for HoldsReport {
    fn append(&mut self, page: Self) {
        self.holds.extend(page.holds);
        self.next = page.next;
    }

    fn take_next(&mut self) -> Option<String> {
        self.next.take()
    }
}

/// Reads all pages of an operation as one report.
///
/// # Errors
/// Fails if the node does not answer, or returns an error.
pub(super) async fn read_all<R: EndpointReply<Report: PagedReport>, S>(
    client: &NodeClient,
    endpoint: &AdminEndpoint<R, (), S>,
    parameters: &[(&'static str, &str)],
) -> Result<ReportResponse<R::Report>, CommandError> {
    let mut first = parameters.to_vec();
    first.extend(endpoint.route.declares("n").then_some(("n", PAGE_SIZE)));
    let mut all = client.call(endpoint, &first).await?;
    let Some(mut next) = all.data.take_next() else { return Ok(all) };
    // The JSON keeps the texts as the node has sent them.
    let mut verbatim: R::Report = client.parse(&all.json)?;
    loop {
        let page = client.call(endpoint, &[&first[..], &[("after", &next)]].concat()).await?;
        all.data.append(page.data);
        verbatim.append(client.parse(&page.json)?);
        all.warnings = all.warnings.merge(page.warnings);
        match all.data.take_next() {
            Some(after) => next = after,
            None => break,
        }
    }
    all.json = serde_json::to_string(&verbatim).map_err(std::io::Error::other)?;
    Ok(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::read_all;
    use crate::client::NodeClient;
    use crate::fake_node::{ReceivedRequest, serve};
    use portolan_api::endpoints::principals::LIST_ROBOTS;
    use portolan_api::endpoints::quarantine::LIST_QUARANTINES;
    use serde_json::{Value, json};

    fn page(request: &ReceivedRequest) -> (u16, String) {
        let principal = |name: &str| {
            json!({"name": name, "kind": "robot", "enabled": true, "home": null, "provider": null, "certificate": null,
                "has_password": false, "secrets": [], "identities": [], "groups": [], "members": null,
                "created_at": "2026-12-24T06:20:11.042Z", "created_by": "alice"})
        };
        let (name, next) = match request.line.as_str() {
            "GET /api/v1/robots?n=1000" => ("a", json!("a+1")),
            "GET /api/v1/robots?n=1000&after=a%2B1" => ("b", json!("b")),
            "GET /api/v1/robots?n=1000&after=b" => ("c", Value::Null),
            other => panic!("unexpected request {other}"),
        };
        (200, json!({"principals": [principal(name)], "next": next}).to_string())
    }

    #[tokio::test]
    async fn all_pages_become_one_report() {
        let client = NodeClient::new(&serve(page)).unwrap();
        let all = read_all(&client, &LIST_ROBOTS, &[]).await.unwrap();
        let names: Vec<&str> = all.data.principals.iter().map(|robot| robot.name.as_str()).collect();
        assert_eq!(names, ["a", "b", "c"]);
        let json: Value = all.json.parse().unwrap();
        assert_eq!((json["principals"].as_array().map(Vec::len), &json["next"]), (Some(3), &Value::Null));
    }

    #[tokio::test]
    async fn an_operation_with_a_fixed_page_size_gets_no_other() {
        let address = serve(|request| {
            assert_eq!(request.line, "GET /api/v1/quarantine?prefix=team");
            (200, json!({"quarantines": [], "next": null}).to_string())
        });
        read_all(&NodeClient::new(&address).unwrap(), &LIST_QUARANTINES, &[("prefix", "team")]).await.unwrap();
    }
}
