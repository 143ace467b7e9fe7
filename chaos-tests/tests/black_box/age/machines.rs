//! Nodes with HTTPS, an operator and a client, whose wall clocks libfaketime sets.

use portolan_chaos_tests::faults::clock;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{KEY_FILE, MasterKeyFile};
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, tool, wait};
use serde_json::Value;
use std::fs::{self, File};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const WITHIN: Duration = Duration::from_secs(90);
const SETTINGS: [(&str, &str); 6] = [
    ("PORTOLAN_CLUSTER_PROFILE", "lan"),
    ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1s"),
    ("PORTOLAN_DELETES_GC_INTERVAL_MS", "1s"),
    ("PORTOLAN_REPLICATION_RECLAIM_MS", "500"),
    ("PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS", "10s"),
    ("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "300"),
];

/// Repeats an attempt until it succeeds.
pub(super) async fn eventually<T>(goal: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    wait::until(goal, WITHIN, async || attempt().await.map_err(|error| error.to_string())).await
}

struct Machine {
    name: String,
    public: String,
    peer: String,
    ops: String,
    process: Option<Child>,
}

/// See the module.
pub(super) struct TimedCluster {
    machines: Vec<Machine>,
    /// The time that the test has skipped.
    pub(super) skipped: Duration,
    pub(super) master_keys: MasterKeyFile,
    folder: TempDir,
    _ports: Ports,
}

impl TimedCluster {
    /// Creates a cluster with one node in each region. `None` if the test has to be skipped.
    pub(super) async fn create(regions: &[&str]) -> Result<Option<Self>> {
        if !clock::settable_or_skip("a cluster at another date") {
            return Ok(None);
        }

        let ports = Ports::take()?;
        let mut machines = Vec::new();
        for (node, region) in regions.iter().enumerate() {
            let [public, peer, ops] = ports.addresses(node)?;
            machines.push(Machine { name: (*region).to_owned(), public, peer, ops, process: None });
        }
        let master_keys = MasterKeyFile::create()?;
        let mut cluster =
            Self { machines, skipped: Duration::ZERO, master_keys, folder: tempfile::tempdir()?, _ports: ports };

        cluster.enroll(0, "init").await?;
        fs::copy(cluster.path(&format!("{}/trust/ca.pem", regions[0])), cluster.path("first-ca.pem"))?;
        for node in 1..regions.len() {
            let created = cluster.report("cluster token").await?;
            cluster.enroll(node, &format!("join {}", created["token"].as_str().ok_or("no token")?)).await?;
        }
        cluster.wait_status("all votes", |status| status["voters"] == regions.len()).await?;
        Ok(Some(cluster))
    }

    async fn enroll(&mut self, node: usize, action: &str) -> Result<()> {
        let Machine { name, peer, .. } = &self.machines[node];
        let data = self.path(name);
        let place = format!("--region {name} --name {name} --peer-address {peer} --data {data} --config {data}.toml");
        let line = format!("cluster {action} {place} --https --https-names 127.0.0.1");
        tool::run(WITHIN, &binary().to_string_lossy(), &Vec::from_iter(line.split(' '))).await?;

        self.start(node, self.now()).await?;
        self.wait_writable(node).await
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn now(&self) -> SystemTime {
        SystemTime::now() + self.skipped
    }

    async fn kill(&mut self, node: usize) -> Result<()> {
        if let Some(mut process) = self.machines[node].process.take() {
            process.kill().await?;
        }
        Ok(())
    }

    /// Starts or restarts a node with its clock at this time.
    pub(super) async fn start(&mut self, node: usize, time: SystemTime) -> Result<()> {
        self.kill(node).await?;

        let machine = &self.machines[node];
        let mut command = Command::new(binary());
        command.args(["serve", "--config", &self.path(&format!("{}.toml", machine.name))]);
        command.envs(SETTINGS).envs(clock::environment_at(time)).env(KEY_FILE, self.master_keys.path());
        command.env("PORTOLAN_PUBLIC_LISTEN", &machine.public).env("PORTOLAN_OPS_LISTEN", &machine.ops);
        command.stderr(File::create(self.path(&format!("{}.log", machine.name)))?).kill_on_drop(true);
        self.machines[node].process = Some(command.spawn()?);
        Ok(())
    }

    /// Switches all nodes off, sets all clocks, and waits until the client connects to each node again.
    pub(super) async fn restart_at(&mut self, skipped: Duration) -> Result<()> {
        for node in 0..self.machines.len() {
            self.kill(node).await?;
        }

        self.skipped = skipped;
        for node in 0..self.machines.len() {
            self.start(node, self.now()).await?;
        }
        self.wait_serving().await
    }

    pub(super) async fn wait_serving(&self) -> Result<()> {
        for node in 0..self.machines.len() {
            self.wait_writable(node).await?;
            eventually("a connection of the client", async || self.curl(node, "/v2/", &[]).await).await?;
        }
        Ok(())
    }

    async fn wait_writable(&self, node: usize) -> Result<()> {
        let ready = eventually("a writable node", async || self.ops(node, "readyz/write").await).await;
        let log = || fs::read_to_string(self.path(&format!("{}.log", self.machines[node].name))).unwrap_or_default();
        ready.map(drop).map_err(|error| format!("{error}\n{}", log()).into())
    }

    pub(super) async fn ops(&self, node: usize, path: &str) -> Result<String> {
        let response = http_client().get(format!("http://{}/{path}", self.machines[node].ops)).timeout(WITHIN).send();
        Ok(response.await?.error_for_status()?.text().await?)
    }

    /// Runs a command at the first node. In its line, `~` stands for a space within a word.
    pub(super) async fn run(&self, line: &str) -> Result<String> {
        let Machine { name, public, .. } = &self.machines[0];
        let mut variables = clock::environment_at(self.now());
        variables.push(("PORTOLAN_SERVER", format!("https://{public}")));
        variables.push(("PORTOLAN_CA", self.path("first-ca.pem")));
        variables.push(("PORTOLAN_ADMIN_TOKEN_FILE", self.path(&format!("{name}/admin.token"))));
        variables.push((KEY_FILE, self.master_keys.path().to_owned()));

        let words: Vec<String> = line.split(' ').map(|word| word.replace('~', " ")).collect();
        tool::run_with(
            WITHIN,
            &variables,
            &binary().to_string_lossy(),
            &Vec::from_iter(words.iter().map(String::as_str)),
        )
        .await
    }

    pub(super) async fn report(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --json")).await?)?)
    }

    pub(super) async fn wait_status(&self, goal: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<()> {
        eventually(goal, async || {
            let status: Value = serde_json::from_slice(&self.curl(0, "/api/v1/cluster", &[]).await?)?;
            if is_wanted(&status) { Ok(()) } else { Err(status["issues"].to_string().into()) }
        })
        .await
    }

    pub(super) async fn wait_issue(&self, name: &str) -> Result<()> {
        self.wait_status(name, |status| status["issues"].to_string().contains(&format!("{name:?}"))).await
    }

    /// The client trusts only the first CA. It is curl, because programs in Go ignore libfaketime.
    pub(super) async fn curl(&self, node: usize, path: &str, options: &[&str]) -> Result<Vec<u8>> {
        let url = format!("https://{}{path}", self.machines[node].public);
        let body = self.path("response");
        let ca = self.path("first-ca.pem");
        let line = [&["-fsS", "--noproxy", "*", "--cacert", &ca, "--output", &body, &url], options].concat();
        tool::run_with(WITHIN, &clock::environment_at(self.now()), "curl", &line).await?;
        Ok(fs::read(body)?)
    }

    async fn send(&self, node: usize, method: &str, path: &str, content: &Blob) -> Result<()> {
        fs::write(self.path("request"), &content.bytes)?;
        let media_type = if method == "PUT" { MANIFEST } else { "application/octet-stream" };
        let header = format!("Content-Type: {media_type}");
        let body = format!("@{}", self.path("request"));
        self.curl(node, path, &["--request", method, "--header", &header, "--data-binary", &body]).await.map(drop)
    }

    pub(super) async fn push(&self, node: usize, repo: &str, tag: &str, image: &Image) -> Result<()> {
        for blob in image.blobs() {
            self.send(node, "POST", &format!("/v2/{repo}/blobs/uploads/?digest={}", blob.digest), blob).await?;
        }
        self.send(node, "PUT", &format!("/v2/{repo}/manifests/{tag}"), &image.manifest).await
    }

    pub(super) async fn pull(&self, node: usize, repo: &str, tag: &str, image: &Image) -> Result<()> {
        assert_eq!(self.curl(node, &format!("/v2/{repo}/manifests/{tag}"), &[]).await?, image.manifest.bytes);
        for blob in image.blobs() {
            assert_eq!(self.curl(node, &format!("/v2/{repo}/blobs/{}", blob.digest), &[]).await?, blob.bytes);
        }
        Ok(())
    }

    pub(super) async fn count_tags(&self, repo: &str) -> Result<usize> {
        let list: Value = serde_json::from_slice(&self.curl(0, &format!("/v2/{repo}/tags/list"), &[]).await?)?;
        Ok(list["tags"].as_array().map_or(0, Vec::len))
    }
}
