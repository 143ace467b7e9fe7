//! Changes the rights of robots, and tries them at every node.

use crate::Result;
use crate::history::Micros;
use crate::invariants::{RightChange, RightHistory, RightUse};
use futures::future::join_all;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::content;
use portolan_test_kit::image::Blob;
use portolan_test_kit::plain_http::http_builder;
use reqwest::header::LOCATION;
use reqwest::{Client, Method, RequestBuilder, Response};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

/// Time limit for a change, which waits until all nodes have confirmed it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit for a request of a robot. A node that does not respond proves nothing.
const USE_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two secrets, and between two robots.
const PAUSE: Duration = Duration::from_millis(100);

/// A repository in which no robot ever has a role.
const PRIVATE_REPO: &str = "private/base";

/// The blob in that repository. Runs with this fault must know it, because no other client pushes it.
#[must_use]
pub fn private_blob() -> content::Blob {
    content::Blob::new(20_261_224, 1_000)
}

struct TriedNode {
    name: String,
    address: String,
    /// Changes rights.
    admin: Registry,
}

/// The robots of one fault.
pub(super) struct Trial {
    nodes: Vec<TriedNode>,
    http: Client,
    blob: Blob,
    /// Part of the names of the robots, so that those of several faults differ.
    number: u32,
    /// Number of changes so far, which selects the node for the next one.
    changes: AtomicUsize,
    began: Instant,
    stopped: watch::Receiver<bool>,
}

/// A robot with its current credentials.
struct Robot {
    name: String,
    /// The repository in which it has a role.
    repo: String,
    secret: String,
    token: Option<String>,
}

impl Trial {
    pub(super) fn new(cluster: &Cluster, number: u32, stopped: watch::Receiver<bool>) -> Result<Self> {
        let nodes = cluster.nodes().iter().enumerate().map(|(at, node)| TriedNode {
            name: node.name.clone(),
            address: node.registry.clone(),
            admin: cluster.admin_registry(at, CHANGE_TIMEOUT),
        });
        let private = private_blob();
        let blob = Blob::new(private.chunks(0..private.size).flatten().collect());
        let http = http_builder().timeout(USE_TIMEOUT).no_proxy().build()?;
        let (nodes, changes, began) = (nodes.collect(), AtomicUsize::default(), Instant::now());
        Ok(Self { nodes, http, blob, number, changes, began, stopped })
    }

    /// Runs until the end of the fault. A change without an answer may take effect at any later time, so another robot
    /// continues after it.
    pub(super) async fn run(self) -> Vec<RightHistory> {
        let (mut histories, mut is_pushed) = (Vec::new(), false);
        for number in 1_u32.. {
            if *self.stopped.borrow() {
                break;
            }
            if !is_pushed {
                is_pushed = self.next_node().admin.push_blob(PRIVATE_REPO, &self.blob).await.is_ok();
            }
            let name = format!("robot-{:x}-{number}", self.number);
            let mut mounts = RightHistory::new(format!("{name} mounts a blob of {PRIVATE_REPO}"));
            // It ends with the fault, or with a change without an answer.
            let _ = self.follow(name, &mut histories, is_pushed.then_some(&mut mounts)).await;
            histories.push(mounts);
            self.pause().await;
        }
        histories
    }

    fn next_node(&self) -> &TriedNode {
        &self.nodes[self.changes.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }

    fn now(&self) -> Micros {
        Micros(u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Waits a little, or until the end of the fault.
    async fn pause(&self) {
        let mut stopped = self.stopped.clone();
        // Both are as good.
        let _ = timeout(PAUSE, stopped.wait_for(|stop| *stop)).await;
    }

    /// Creates a robot, and tries one secret after the other.
    async fn follow(
        &self,
        name: String,
        histories: &mut Vec<RightHistory>,
        mut mounts: Option<&mut RightHistory>,
    ) -> Option<()> {
        let repo = format!("rights/{name}");
        let (_, created) = self.change(true, Method::POST, "robots", Some(&json!({ "name": name }))).await?;
        let mut robot = Robot { name, repo, secret: secret_in(&created)?, token: None };
        let (mut granted, _) = self.grant(&robot).await?;
        for number in 1_u32.. {
            if *self.stopped.borrow() {
                break;
            }
            let right = format!("{} uses {} with its secret {number}", robot.name, robot.repo);
            let mut history = RightHistory::new(right);
            let next = self.try_secret(&mut robot, granted, &mut history, mounts.as_deref_mut()).await;
            histories.push(history);
            granted = next?;
            self.pause().await;
        }
        Some(())
    }

    /// Tries a secret and its token while the role is granted, revoked and granted again, and after the secret was
    /// revoked. Then gives the robot a new secret.
    async fn try_secret(
        &self,
        robot: &mut Robot,
        granted: RightChange,
        history: &mut RightHistory,
        mounts: Option<&mut RightHistory>,
    ) -> Option<RightChange> {
        // Another node may not know the role yet, and the token would be worth nothing.
        let issuer = (0..self.nodes.len()).find(|node| !granted.unconfirmed.contains(node));
        history.changes.push(granted);
        robot.token = match issuer {
            Some(node) => self.token(node, robot).await,
            None => None,
        };
        self.use_everywhere(robot, history).await;
        if let Some(mounts) = mounts {
            mounts.uses.extend(
                join_all((0..self.nodes.len()).map(|node| self.try_mount(node, robot))).await.into_iter().flatten(),
            );
        }
        let roles = format!("roles?prefix={}&principal={}", robot.repo, robot.name);
        history.changes.push(self.change(false, Method::DELETE, &roles, None).await?.0);
        self.use_everywhere(robot, history).await;
        history.changes.push(self.grant(robot).await?.0);
        self.use_everywhere(robot, history).await;
        let secrets = format!("secrets?principal={}", robot.name);
        history.changes.push(self.change(false, Method::DELETE, &secrets, None).await?.0);
        self.use_everywhere(robot, history).await;
        let (added, response) =
            self.change(true, Method::POST, "secrets", Some(&json!({ "principal": robot.name }))).await?;
        robot.secret = secret_in(&response)?;
        Some(added)
    }

    async fn grant(&self, robot: &Robot) -> Option<(RightChange, Value)> {
        let grant = json!({ "prefix": robot.repo, "principal": robot.name, "role": "writer" });
        self.change(true, Method::PUT, "roles", Some(&grant)).await
    }

    /// Makes a change through the next node. Returns it with the response, or `None` if it may still take effect.
    async fn change(
        &self,
        is_granted: bool,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<(RightChange, Value)> {
        let start = self.now();
        let response = self.next_node().admin.admin(method, path, body).await.ok()?;
        let response: Value = response.error_for_status().ok()?.json().await.ok()?;
        let end = self.now();
        if response["pending"] == true {
            return None;
        }
        let unconfirmed = response["unconfirmed"].as_array()?;
        let is_unconfirmed = |node: &usize| unconfirmed.iter().any(|name| *name == self.nodes[*node].name);
        let unconfirmed = (0..self.nodes.len()).filter(is_unconfirmed).collect();
        Some((RightChange { is_granted, start, end, unconfirmed }, response))
    }

    /// Gets a token for the repository of a robot.
    async fn token(&self, node: usize, robot: &Robot) -> Option<String> {
        let scope = format!("repository:{}:pull,push", robot.repo);
        let url = format!("http://{}/v2/token?service=portolan&scope={scope}", self.nodes[node].address);
        let response = self.http.get(url).basic_auth(&robot.name, Some(&robot.secret)).send().await.ok()?;
        let response: Value = response.error_for_status().ok()?.json().await.ok()?;
        Some(response["token"].as_str()?.to_owned())
    }

    /// Reads the repository of a robot at all nodes, with its secret and with its token.
    async fn use_everywhere(&self, robot: &Robot, history: &mut RightHistory) {
        let requests = (0..self.nodes.len()).flat_map(|node| {
            let url = format!("http://{}/v2/{}/tags/list", self.nodes[node].address, robot.repo);
            let by_secret = self.http.get(&url).basic_auth(&robot.name, Some(&robot.secret));
            let by_token = robot.token.as_ref().map(|token| self.http.get(&url).bearer_auth(token));
            [Some(by_secret), by_token].into_iter().flatten().map(move |request| (node, request))
        });
        let uses = join_all(requests.map(|(node, request)| self.try_read(node, request))).await;
        history.uses.extend(uses.into_iter().flatten());
    }

    /// The repository does not exist, and only a client that may read it gets to know that.
    async fn try_read(&self, node: usize, request: RequestBuilder) -> Option<RightUse> {
        let start = self.now();
        let is_permitted = match request.send().await.ok()?.status().as_u16() {
            200 | 404 => true,
            401 | 403 => false,
            _ => return None,
        };
        Some(RightUse { node, start, end: self.now(), is_permitted })
    }

    /// Tries to mount a blob that the robot may not read. The response must be an upload session, as if the blob were
    /// missing.
    async fn try_mount(&self, node: usize, robot: &Robot) -> Option<RightUse> {
        let start = self.now();
        let mount = format!("mount={}&from={PRIVATE_REPO}", self.blob.digest);
        let url = format!("http://{}/v2/{}/blobs/uploads/?{mount}", self.nodes[node].address, robot.repo);
        let response = self.http.post(url).basic_auth(&robot.name, Some(&robot.secret)).send().await.ok()?;
        let is_permitted = match response.status().as_u16() {
            201 => true,
            202 | 401 | 403 => false,
            _ => return None,
        };
        let end = self.now();
        if let Some(session) = session(&response, &self.nodes[node].address) {
            // Otherwise the session expires.
            let _ = self.http.delete(session).basic_auth(&robot.name, Some(&robot.secret)).send().await;
        }
        Some(RightUse { node, start, end, is_permitted })
    }
}

fn secret_in(response: &Value) -> Option<String> {
    Some(response["secret"].as_str()?.to_owned())
}

/// Address of the upload session that a response has begun.
fn session(response: &Response, address: &str) -> Option<String> {
    let location = response.headers().get(LOCATION).filter(|_| response.status() == 202)?.to_str().ok()?;
    Some(if location.starts_with("http") { location.to_owned() } else { format!("http://{address}{location}") })
}
