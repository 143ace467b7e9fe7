//! Requests to the admin API of the nodes, and commands of operators.

use super::Cluster;
use super::launch::AdminLogin;
use super::refused::Refused;
use crate::client::Registry;
use crate::plain_http::http_client;
use crate::{tool, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Time limit for one request.
const REQUEST_WITHIN: Duration = Duration::from_secs(20);

/// Time limit for a `portolan` command.
const COMMAND_WITHIN: Duration = Duration::from_secs(90);

impl Cluster {
    /// The user with all rights, if the cluster enforces access control.
    #[must_use]
    pub fn admin(&self) -> Option<&AdminLogin> {
        self.admin.as_ref()
    }

    /// Lets all later requests and commands sign in as this user.
    pub fn sign_in(&mut self, admin: AdminLogin) {
        self.admin = Some(admin);
    }

    /// A client of a node that signs in as the admin, if there is one. `within` is the time limit for each request.
    #[must_use]
    pub fn admin_registry(&self, node: usize, within: Duration) -> Registry {
        let registry = Registry::new(&self.nodes[node].registry, within);
        match &self.admin {
            Some(AdminLogin { name, secret }) => registry.with_login(name, secret),
            None => registry,
        }
    }

    /// Creates a robot with a role on a prefix of repositories, and returns its secret.
    ///
    /// # Errors
    /// When the node refuses.
    pub async fn add_robot(&self, at: usize, name: &str, prefix: &str, role: &str) -> crate::Result<String> {
        let robot = json!({ "name": name });
        let grant = json!({ "prefix": prefix, "principal": name, "role": role });
        let mut secret = None;
        for (method, path, body) in [(Method::POST, "robots", robot), (Method::PUT, "roles", grant)] {
            let (status, text) = self.request(at, method, path, Some(&body)).await?;
            if !status.is_success() {
                return Err(format!("{path}: {body}: {status}: {text}").into());
            }
            let response: Value = serde_json::from_str(&text)?;
            secret = secret.or(response["secret"].as_str().map(str::to_owned));
        }
        Ok(secret.ok_or("the response has no secret")?)
    }

    /// Runs a `portolan` command for a node, as the admin or else with the admin token of the node. Returns its output.
    ///
    /// # Errors
    /// When the command fails or takes too long.
    pub async fn command(&self, at: usize, args: &[&str]) -> crate::Result<String> {
        let node = &self.nodes[at];
        let variables = match &self.admin {
            Some(AdminLogin { name, secret }) => {
                vec![("PORTOLAN_USER", name.clone()), ("PORTOLAN_PASSWORD", secret.clone())]
            }
            None => vec![("PORTOLAN_ADMIN_TOKEN_FILE", node.data.join("admin.token").display().to_string())],
        };
        // Beyond loopback, as in the emulated WAN, commands use plain HTTP only with its scheme.
        let scheme = if node.registry.starts_with("127.") { "" } else { "http://" };
        let server = format!("{scheme}{}", node.registry);
        let args = [args, &["--server", &server]].concat();
        tool::run_with(COMMAND_WITHIN, &variables, &self.program.to_string_lossy(), &args).await
    }

    /// Runs `portolan ARGS --json` like [`Cluster::command`], and returns the response.
    ///
    /// # Errors
    /// When the command fails or takes too long, or its output is not a JSON value.
    pub async fn portolan(&self, at: usize, args: &[&str]) -> crate::Result<Value> {
        let output = self.command(at, &[args, &["--json"]].concat()).await?;
        Ok(serde_json::from_str(&output)?)
    }

    /// Sends a request to the admin API of a node, as the admin or else with the admin token of the node. Returns the
    /// status and the body.
    ///
    /// # Errors
    /// When the node does not respond.
    pub async fn request(
        &self,
        at: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> crate::Result<(StatusCode, String)> {
        let node = &self.nodes[at];
        let url = format!("http://{}/api/v1/{path}", node.registry);
        let request = http_client().request(method, url).timeout(REQUEST_WITHIN);
        let request = match &self.admin {
            Some(AdminLogin { name, secret }) => request.basic_auth(name, Some(secret)),
            None => request.bearer_auth(std::fs::read_to_string(node.data.join("admin.token"))?.trim()),
        };
        let request = if let Some(body) = body { request.json(body) } else { request };
        let response = request.send().await?;
        Ok((response.status(), response.text().await?))
    }

    /// Requests a change with POST at these nodes in turn, until one of them makes it or refuses it.
    ///
    /// # Errors
    /// When no node responds within the time limit.
    pub async fn change(
        &self,
        nodes: &[usize],
        path: &str,
        body: Option<&Value>,
        within: Duration,
    ) -> crate::Result<Result<Value, Refused>> {
        if nodes.is_empty() {
            return Err(format!("{path}: no node runs").into());
        }
        let attempts = AtomicUsize::new(0);
        wait::until(path, within, async || {
            let at = nodes[attempts.fetch_add(1, Ordering::Relaxed) % nodes.len()];
            let (status, text) = self.request(at, Method::POST, path, body).await.map_err(|error| error.to_string())?;
            if status.is_success() {
                let response: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
                Ok(Ok(response))
            } else if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
                Ok(Err(Refused::new(status, &text)))
            } else {
                Err(format!("{status}: {text}"))
            }
        })
        .await
    }

    /// Waits until a member is as wanted, by the report of another node. Returns the report.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_member(
        &self,
        at: usize,
        member: usize,
        within: Duration,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> crate::Result<Value> {
        let path = format!("nodes/{}", self.nodes[member].name);
        wait::until(&path, within, async || {
            let (_, text) = self.request(at, Method::GET, &path, None).await.map_err(|error| error.to_string())?;
            let report: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            if is_wanted(&report) { Ok(report) } else { Err(text) }
        })
        .await
    }

    /// Waits until the cluster has committed that a member is down or out, which `remove --lost` requires. The report
    /// of the member is no proof: without a leader it follows the pings, and returns to `up` after the election.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_down(&self, at: usize, member: usize, within: Duration) -> crate::Result<()> {
        let name = self.nodes[member].name.as_str();
        wait::until(&format!("{name} to be down"), within, async || {
            let (_, text) = self.request(at, Method::GET, "cluster", None).await.map_err(|error| error.to_string())?;
            let status: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let row = status["nodes"].as_array().into_iter().flatten().find(|row| row["name"] == name);
            let is_down = row.is_some_and(|row| row["state"] == "down" || row["state"] == "out");
            if is_down && !status["leader"].is_null() { Ok(()) } else { Err(text) }
        })
        .await
    }

    /// Waits until a node is no longer a member, by the report of another one.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_removed(&self, at: usize, node: usize, within: Duration) -> crate::Result<()> {
        let path = format!("nodes/{}", self.nodes[node].name);
        wait::until(&format!("the removal of {path}"), within, async || {
            match self.request(at, Method::GET, &path, None).await {
                Ok((StatusCode::NOT_FOUND, _)) => Ok(()),
                Ok((_, member)) => Err(member),
                Err(error) => Err(error.to_string()),
            }
        })
        .await
    }

    /// Replaces the settings of a repository prefix.
    ///
    /// # Errors
    /// When the node refuses.
    pub async fn set_repos(&self, at: usize, prefix: &str, settings: &Value) -> crate::Result<()> {
        let (status, body) = self.request(at, Method::PUT, &format!("repos?prefix={prefix}"), Some(settings)).await?;
        if status.is_success() { Ok(()) } else { Err(format!("{settings}: {status}: {body}").into()) }
    }

    /// Replaces the lifecycle settings of a repository prefix: retention rules, immutable tags, quota, restore window.
    ///
    /// # Errors
    /// When the node refuses.
    pub async fn set_lifecycle(&self, at: usize, prefix: &str, settings: &Value) -> crate::Result<()> {
        let path = format!("lifecycle?prefix={prefix}");
        let (status, body) = self.request(at, Method::PUT, &path, Some(settings)).await?;
        if status.is_success() { Ok(()) } else { Err(format!("{settings}: {status}: {body}").into()) }
    }

    /// Waits until one of these nodes reports acceptable voters, and no planned change of them. Returns their names.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_voters(
        &self,
        nodes: &[usize],
        within: Duration,
        is_wanted: impl Fn(&[String]) -> bool,
    ) -> crate::Result<Vec<String>> {
        let attempts = AtomicUsize::new(0);
        wait::until("the voters", within, async || {
            let at = *nodes.get(attempts.fetch_add(1, Ordering::Relaxed) % nodes.len().max(1)).ok_or("no node runs")?;
            let (_, text) = self.request(at, Method::GET, "voters", None).await.map_err(|error| error.to_string())?;
            let report: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let names = report["voters"].as_array().into_iter().flatten();
            let voters: Vec<String> = names.filter_map(|name| name.as_str().map(str::to_owned)).collect();
            if report["next"].is_null() && is_wanted(&voters) { Ok(voters) } else { Err(text) }
        })
        .await
    }
}
