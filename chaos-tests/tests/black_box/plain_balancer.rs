//! Restarts the nodes one by one behind the load balancers in `docs/routing.md`, with their default settings, during
//! pushes and pulls: no request fails.

use crate::pages::markdown::{example, replace_required};
use parking_lot::Mutex;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Node, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::tool::Home;
use portolan_test_kit::{Result, tool, wait};
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

pub(crate) const ROUTING_PAGE: &str = "docs/routing.md";
const WITHIN: Duration = Duration::from_secs(30);
/// Time limit for a response, from the perspective of a user.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

/// A load balancer in front of all nodes. Dropping it kills it.
pub(crate) struct LoadBalancer {
    name: &'static str,
    pub(crate) address: String,
    pub(crate) log: PathBuf,
    _process: Child,
}

impl LoadBalancer {
    /// Starts haproxy or nginx with the configuration in `docs/routing.md` and the addresses of this cluster.
    pub(crate) async fn start(name: &'static str, nodes: &[Node], folder: &Path) -> Result<Self> {
        Self::start_with(name, example(ROUTING_PAGE, name, "")?, nodes, folder).await
    }

    /// Starts haproxy with a second node in its own region, which gets the options of the first one.
    pub(crate) async fn haproxy_with_second_node(nodes: &[Node], second: &Node, folder: &Path) -> Result<Self> {
        let mut lines = Vec::new();
        for line in example(ROUTING_PAGE, "haproxy", "")?.lines() {
            lines.push(line.to_owned());
            if let Some((_, options)) = line.split_once("10.0.1.10:5000") {
                lines.push(format!("    server {} {}{options}", second.name, second.registry));
            }
        }
        Self::start_with("haproxy", lines.join("\n"), nodes, folder).await
    }

    /// Waits until haproxy uses all nodes again.
    pub(crate) async fn wait_all_up(&self) -> Result<()> {
        wait::until("haproxy to use all nodes", WITHIN * 2, async || {
            let log = std::fs::read_to_string(&self.log).map_err(|error| error.to_string())?;
            let down = log.matches(" is DOWN").count().saturating_sub(log.matches(" is UP").count());
            if down == 0 { Ok(()) } else { Err(format!("{down} checks fail")) }
        })
        .await
    }

    async fn start_with(name: &'static str, mut config: String, nodes: &[Node], folder: &Path) -> Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        for (node, address) in nodes.iter().zip(["10.0.1.10:5000", "10.0.2.10:5000", "10.0.3.10:5000"]) {
            config = replace_required(&config, address, &node.registry)?;
        }
        let path = folder.join(name);
        let arguments = match name {
            "haproxy" => {
                config = replace_required(&config, "bind :5000", &format!("bind 127.0.0.1:{port}"))?;
                vec!["-db", "-f"]
            }
            _ => {
                let listen = replace_required(&config, "listen 5000", &format!("listen 127.0.0.1:{port}"))?;
                let state = path.with_extension("state");
                std::fs::create_dir(&state)?;
                config = in_http_block(&listen, &state.display().to_string());
                vec!["-e", "stderr", "-c"]
            }
        };
        std::fs::write(&path, config + "\n")?;
        let process = Command::new(name)
            .args(arguments)
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(path.with_extension("log"))?)
            .kill_on_drop(true)
            .spawn()?;
        let address = format!("127.0.0.1:{port}");
        let balancer = Self { name, address, log: path.with_extension("log"), _process: process };
        let client = Registry::new(&balancer.address, RESPONSE_WITHIN);
        wait::until(name, WITHIN, || async {
            let response = client.get("/v2/").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await?;
        balancer.check_host().await?;
        Ok(balancer)
    }

    /// Checks that the nodes see the host for which clients ask. They send clients there for their tokens.
    async fn check_host(&self) -> Result<()> {
        let uploads = format!("http://{}/v2/roll/host/blobs/uploads/", self.address);
        let begun = http_client().post(uploads).send().await?;
        let location = begun.headers().get("Docker-Upload-Location").ok_or("no upload has begun")?.to_str()?;
        assert!(location.starts_with(&format!("http://{}/", self.address)), "{}: {location}", self.name);
        Ok(())
    }
}

/// Embeds the example into the configuration file of a packaged nginx, with temporary folders.
fn in_http_block(block: &str, state: &str) -> String {
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders: String = kinds.iter().map(|kind| format!("{kind}_temp_path {state}/{kind};\n")).collect();
    format!(
        "daemon off;\nmaster_process off;\npid {state}/pid;\nerror_log stderr;\nevents {{}}\n\
         http {{\naccess_log off;\n{folders}{block}\n}}"
    )
}

/// The results of the clients during the restarts.
struct Load {
    started: Instant,
    stop: AtomicBool,
    done: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

impl Load {
    fn new() -> Self {
        Self {
            started: Instant::now(),
            stop: AtomicBool::new(false),
            done: AtomicUsize::new(0),
            failures: Mutex::default(),
        }
    }

    /// Repeats the step of a client until the end of the load.
    async fn repeat(&self, client: &str, step: impl AsyncFn(usize) -> Result<()>) {
        for round in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let at = self.started.elapsed().as_secs_f32();
            match step(round).await {
                Ok(()) => {
                    self.done.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => self.lock().push(format!("{at:.1} s: {client}: {error}")),
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Vec<String>> {
        self.failures.lock()
    }
}

/// Runs all clients of one load balancer.
async fn run_clients(load: &Load, balancer: &LoadBalancer, home: &Home, image: &Image) {
    let (name, at) = (balancer.name, balancer.address.as_str());
    let seed = if name == "nginx" { 1_000_000 } else { 2_000_000 };
    let manifest = format!("http://{at}/v2/roll/app/manifests/v1");
    let blob = format!("http://{at}/v2/roll/app/blobs/{}", image.layers[0].digest);
    let insecure = ["--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false"];
    let skopeo = async |from: &str, to: &str| home.run("skopeo", &[&insecure[..], &[from, to]].concat()).await;
    let client = Registry::new(at, RESPONSE_WITHIN);
    let [pulls, pushes, curl, copies] =
        ["pulls", "pushes", "curl", "skopeo"].map(|what| format!("{what} through {name}"));
    tokio::join!(
        // This client keeps its connection.
        load.repeat(&pulls, async |_| { Ok(client.pull_and_compare("roll/app", "v1", image).await?) }),
        // Each blob takes a session and three requests.
        load.repeat(&pushes, async |round| {
            let pushed = Image::seeded(seed + round as u64, &[50_000]);
            Ok(client.push(&format!("roll/{name}"), &format!("v{round}"), &pushed).await?)
        }),
        load.repeat(&curl, async |_| {
            let files = ["-o", "/dev/null", "-o", "/dev/null"];
            let arguments = [&["-sSf", "-m", "20"][..], &files[..], &[manifest.as_str(), blob.as_str()][..]].concat();
            home.run("curl", &arguments).await.map(drop)
        }),
        load.repeat(&copies, async |round| {
            let folder = format!("dir:{name}-{round}");
            skopeo(&format!("docker://{at}/roll/app:v1"), &folder).await?;
            skopeo(&folder, &format!("docker://{at}/roll/{name}-{round}:v1")).await.map(drop)
        }),
    );
}

/// Restarts all nodes as an operator would: each after the previous one accepts pushes again.
async fn restart_all(cluster: &mut Cluster, load: &Load) -> Result<()> {
    for node in 0..cluster.nodes().len() {
        let started = Instant::now();
        cluster.take_out_of_service(node).await?;
        let stopped_after = started.elapsed();
        cluster.restart(node)?;
        cluster.wait_writable(node).await?;
        let at = load.started.elapsed();
        eprintln!(
            "{at:.1?}: node {node} was restarted: stopped after {stopped_after:.1?}, ready after {:.1?}",
            started.elapsed()
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_behind_load_balancers_fails_no_request() -> Result<()> {
    for program in ["haproxy", "nginx", "curl", "skopeo"] {
        if !tool::installed_or_skip(program, "a_rolling_restart_behind_load_balancers_fails_no_request") {
            return Ok(());
        }
    }
    let mut cluster = Cluster::start(Options::default()).await?;
    let image = Image::seeded(1, &[300_000, 2_000_000]);
    cluster.registry(0).push("roll/app", "v1", &image).await?;
    let (folder, home) = (tempfile::tempdir()?, Home::new()?);
    let haproxy = LoadBalancer::start("haproxy", cluster.nodes(), folder.path()).await?;
    let nginx = LoadBalancer::start("nginx", cluster.nodes(), folder.path()).await?;
    let load = Load::new();
    let restarting = async {
        let restarted = restart_all(&mut cluster, &load).await;
        load.stop.store(true, Ordering::Relaxed);
        restarted
    };
    let (restarted, (), ()) = tokio::join!(
        restarting,
        run_clients(&load, &haproxy, &home, &image),
        run_clients(&load, &nginx, &home, &image)
    );
    restarted?;
    let (done, failures) = (load.done.load(Ordering::Relaxed), load.lock().clone());
    eprintln!("{done} pushes and pulls by clients succeeded, {} failed", failures.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(done > 100, "only {done} requests");
    cluster.stop().await?;
    Ok(())
}
