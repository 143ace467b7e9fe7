//! Runs a real Prometheus with the alert rules, configured as in `deploy/METRICS.md`, but faster.

use crate::metrics::table::deploy;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::plain_http::http_builder;
use portolan_test_kit::{Result, wait};
use portolan_units::parse;
use reqwest::{Client, Url};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Time limit for conditions on a busy machine.
const WITHIN: Duration = Duration::from_secs(120);

/// Prometheus scrapes the nodes and evaluates the rules every second instead of every 15 seconds. The time for which
/// the condition of an alert must be met (`for`) is shorter by the same factor, and so are the ranges of expressions:
/// within the usual five minutes, a single slow write during a fault would count long after the end of the fault.
const SPEED_UP: u32 = 15;

/// A Prometheus that scrapes a cluster.
pub(crate) struct Prometheus {
    server: Child,
    base: String,
    http: Client,
    _folder: TempDir,
}

impl Prometheus {
    /// Starts Prometheus, and waits until it has scraped all nodes.
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let rules = std::fs::read_to_string(deploy("prometheus-alerts.yaml"))?;
        std::fs::write(folder.path().join("alerts.yaml"), speed_up(&rules)?)?;
        let targets: Vec<String> = cluster.nodes().iter().map(|node| format!("{:?}", node.ops)).collect();
        let config = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: [alerts.yaml]\n\
             scrape_configs: [{{ job_name: portolan, static_configs: [{{ targets: [{}] }}] }}]\n",
            targets.join(", ")
        );
        std::fs::write(folder.path().join("prometheus.yml"), config)?;
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let server = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let http = http_builder().no_proxy().timeout(Duration::from_secs(10)).build()?;
        let started = Self { server, base: format!("http://{address}/api/v1"), http, _folder: folder };
        let all = cluster.nodes().len();
        started.wait_true(&format!("count(portolan_node_info) == {all}")).await?;
        Ok(started)
    }

    async fn get(&self, path: &str, query: &[(&str, &str)]) -> std::result::Result<Value, String> {
        let url = Url::parse_with_params(&format!("{}/{path}", self.base), query).map_err(|error| error.to_string())?;
        let response = self.http.get(url).send().await;
        let response = response.map_err(|error| error.to_string())?;
        let response: Value = response.json().await.map_err(|error| error.to_string())?;
        if response["status"] == "success" { Ok(response["data"].clone()) } else { Err(response.to_string()) }
    }

    /// Waits until an expression has a result.
    pub(crate) async fn wait_true(&self, expression: &str) -> Result<()> {
        wait::until(expression, WITHIN, || async {
            let data = self.get("query", &[("query", expression)]).await?;
            if data["result"].as_array().is_some_and(|series| !series.is_empty()) {
                Ok(())
            } else {
                Err("it has no result".to_owned())
            }
        })
        .await
    }

    /// The alerts whose condition is met, by name, with whether they fire or are only pending.
    pub(crate) async fn alerts(&self) -> std::result::Result<BTreeMap<String, bool>, String> {
        let data = self.get("alerts", &[]).await?;
        let alerts = data["alerts"].as_array().ok_or("no alerts")?;
        let mut found = BTreeMap::new();
        for alert in alerts {
            let name = alert["labels"]["alertname"].as_str().unwrap_or_default();
            *found.entry(name.to_owned()).or_default() |= alert["state"] == "firing";
        }
        Ok(found)
    }

    pub(crate) async fn stop(mut self) -> Result<()> {
        Ok(self.server.kill().await?)
    }
}

/// Shortens the `for` durations and the ranges of all rules.
fn speed_up(rules: &str) -> Result<String> {
    let mut faster = String::new();
    for line in rules.lines() {
        match line.split_once("for: ") {
            Some((indent, duration)) if indent.trim().is_empty() => {
                let duration = parse::duration(duration)? / SPEED_UP;
                faster += &format!("{indent}for: {}ms\n", duration.as_millis());
            }
            _ => faster += &format!("{}\n", with_short_ranges(line)),
        }
    }
    Ok(faster)
}

/// Shortens the ranges of an expression, such as `[5m]`. Other texts in brackets remain.
fn with_short_ranges(line: &str) -> String {
    let mut parts = line.split('[');
    let mut shorter = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let range = part.split_once(']').and_then(|(range, rest)| Some((parse::duration(range).ok()?, rest)));
        match range {
            Some((range, rest)) => shorter += &format!("[{}ms]{rest}", (range / SPEED_UP).as_millis()),
            None => shorter.extend(["[", part]),
        }
    }
    shorter
}

#[test]
fn only_the_durations_of_rules_are_shortened() -> Result<()> {
    let rules = "- alert: A\n  expr: a[5m] / b[1h] > 0\n  for: 15m\n  annotations: { summary: for: 15s }\n\
                 - alert: B\n  for: 0m\n  annotations: { summary: See [limits]. }\n";
    let mut expected = rules.replace("[5m]", "[20000ms]").replace("[1h]", "[240000ms]");
    expected = expected.replace("  for: 15m", "  for: 60000ms").replace("for: 0m", "for: 0ms");
    assert_eq!(speed_up(rules)?, expected);
    Ok(())
}
