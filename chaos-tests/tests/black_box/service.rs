//! A node as a service: its reports to the service manager, its reload, and its unit for systemd.

use crate::operator_cli::{portolan, program, run};
use crate::pages::markdown::replace_required;
use portolan_test_kit::binary::binary;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, tool, wait};
use rcgen::{CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const UNIT: &str = include_str!("../../../deploy/debian/portolan.service");
/// The user `nobody`.
const NOBODY: &str = "65534";

/// Writes a self-signed certificate as `NAME.pem`, and its key as `NAME.key`.
fn create_certificate(folder: &Path, name: &str, expiry_year: i32) -> Result<()> {
    let mut certificate = CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
    certificate.is_ca = IsCa::ExplicitNoCa;
    certificate.not_after = date_time_ymd(expiry_year, 1, 1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    fs::write(folder.join(format!("{name}.pem")), certificate.self_signed(&key)?.pem())?;
    Ok(fs::write(folder.join(format!("{name}.key")), key.serialize_pem())?)
}

/// Replaces the certificate of a node.
fn install_certificate(folder: &Path, name: &str) -> Result<()> {
    for kind in ["pem", "key"] {
        fs::copy(folder.join(format!("{name}.{kind}")), folder.join(format!("tls.{kind}")))?;
    }
    Ok(())
}

/// Creates a cluster of one node with the certificate `first`. Returns its address for clients.
async fn create_node(folder: &Path, ports: &Ports) -> Result<String> {
    create_certificate(folder, "first", 2099)?;
    install_certificate(folder, "first")?;
    let [public, peer, ops] = ports.addresses(0)?;
    let [dir, cert, key] = ["node", "tls.pem", "tls.key"].map(|name| folder.join(name).display().to_string());
    let line = ["cluster", "init", "--name", "one", "--no-service", "--dir", &dir, "--public", &public];
    let options = ["--peer-address", &peer, "--ops", &ops, "--tls-cert", &cert, "--tls-key", &key];
    portolan(&[&line[..], &options].concat()).await?.success_output()?;
    Ok(public)
}

/// A running node, and the service manager that has started it.
struct Service {
    // The first field, so that the process ends before its folder is removed.
    process: Child,
    folder: TempDir,
    manager: UnixDatagram,
    public: String,
    _ports: Ports,
}

impl Service {
    /// Starts a node that checks its certificates only once an hour.
    async fn start() -> Result<Self> {
        let (folder, ports) = (TempDir::with_prefix("portolan-service")?, Ports::take()?);
        let public = create_node(folder.path(), &ports).await?;
        let socket = folder.path().join("notify");
        let manager = UnixDatagram::bind(&socket)?;
        let config = folder.path().join("node/portolan.toml").display().to_string();
        let process = program(&["serve", "--config", &config])
            .env("NOTIFY_SOCKET", socket)
            .env("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "1h")
            .env("PORTOLAN_LIMITS_LEAVE_MS", "0")
            .stderr(File::create(folder.path().join("node.log"))?)
            .spawn()?;
        Ok(Self { process, folder, manager, public, _ports: ports })
    }

    /// The reports to the service manager, up to `last`.
    async fn reports_until(&self, last: &str) -> Result<Vec<String>> {
        let (mut reports, mut buffer) = (Vec::new(), [0; 4_096]);
        loop {
            let length = tokio::time::timeout(WITHIN, self.manager.recv(&mut buffer)).await;
            let length = length.map_err(|_| format!("no report {last:?} after {reports:?}"))??;
            let report = String::from_utf8_lossy(&buffer[..length]).into_owned();
            let is_last = report == last;
            reports.push(report);
            if is_last {
                return Ok(reports);
            }
        }
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("the node has stopped")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Does the same as `systemctl reload`. Returns the reports of the node.
    async fn reload(&self) -> Result<Vec<String>> {
        self.signal(Signal::HUP)?;
        self.reports_until("READY=1").await
    }

    /// The status of a request by a client that trusts only this certificate.
    async fn request(&self, certificate: &str) -> Result<String> {
        let (url, ca) = (format!("https://{}/v2/", self.public), format!("{certificate}.pem"));
        let options = ["-sS", "--cacert", &ca, "-o", "/dev/null", "-w", "%{http_code}", &url];
        tool::run_in(WITHIN, Some(self.folder.path()), "curl", &options).await
    }

    async fn wait_for_log(&self, text: &str) -> Result<()> {
        wait::until(text, WITHIN, async || {
            let log = fs::read_to_string(self.folder.path().join("node.log")).map_err(|error| error.to_string())?;
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reports_its_start_a_reload_and_its_stop() -> Result<()> {
    if !tool::installed_or_skip("curl", "a_node_reports_its_start_a_reload_and_its_stop") {
        return Ok(());
    }
    let mut service = Service::start().await?;
    let reports = service.reports_until("READY=1").await?;
    // There is only one attempt, because a node that is ready serves.
    assert_eq!(service.request("first").await?, "200");
    assert_eq!(reports, ["STATUS=starting; see the log", "STATUS=serving", "READY=1"]);

    let reports = service.reload().await?;
    assert!(reports[0].starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reports:?}");
    assert_eq!(reports[1..], ["STATUS=serving", "READY=1"]);

    service.signal(Signal::TERM)?;
    let reports = service.reports_until("STATUS=stopping").await?;
    // `limits.drain_ms`, `limits.shutdown_ms`, and 5 s for the exit.
    assert_eq!(reports, ["STOPPING=1", "EXTEND_TIMEOUT_USEC=565000000", "STATUS=stopping"]);
    assert_eq!(tokio::time::timeout(WITHIN, service.process.wait()).await??.code(), Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_loads_certificates_immediately_and_checks_the_configuration() -> Result<()> {
    if !tool::installed_or_skip("curl", "a_reload_loads_certificates_immediately_and_checks_the_configuration") {
        return Ok(());
    }
    let service = Service::start().await?;
    service.reports_until("READY=1").await?;
    let folder = service.folder.path();
    create_certificate(folder, "renewed", 2099)?;
    install_certificate(folder, "renewed")?;
    service.reload().await?;
    wait::until("the renewed certificate", WITHIN, async || {
        service.request("renewed").await.map_err(|error| error.to_string())
    })
    .await?;

    create_certificate(folder, "expired", 2001)?;
    install_certificate(folder, "expired")?;
    service.reload().await?;
    service.wait_for_log("it expired on").await?;

    let config = folder.join("node/portolan.toml");
    let text = replace_required(&fs::read_to_string(&config)?, "[node]\n", "[node]\nzone = \"a\"\n")?;
    fs::write(&config, &text)?;
    assert_eq!(service.reload().await?[1], "STATUS=serving");
    service.wait_for_log("node.zone").await?;
    fs::write(&config, format!("{text}typo = 1\n"))?;
    let reports = service.reload().await?;
    assert_eq!(reports[1], "STATUS=serving; cannot restart with the changed configuration, see the log");
    service.wait_for_log(&format!("line {}: ", text.lines().count() + 1)).await?;
    assert_eq!(service.request("renewed").await?, "200", "the node keeps the last valid certificate");
    Ok(())
}

#[tokio::test]
async fn a_node_names_the_owner_of_a_folder_that_it_cannot_use() -> Result<()> {
    let test = "a_node_names_the_owner_of_a_folder_that_it_cannot_use";
    if !tool::installed_or_skip("setpriv", test) || !tool::root_or_skip(test) {
        return Ok(());
    }
    let (folder, ports) = (TempDir::with_prefix("portolan-service")?, Ports::take()?);
    create_node(folder.path(), &ports).await?;
    let (data, copy) = (folder.path().join("node"), folder.path().join("portolan"));
    // The files belong to the user of the node, but not the folder, so that the node cannot create any.
    fs::remove_file(data.join("lock"))?;
    tool::run(WITHIN, "chown", &["-R", NOBODY, &data.display().to_string()]).await?;
    chown(&data, Some(0), None)?;
    // This user may not read the folder of the program under test.
    fs::copy(binary(), &copy)?;
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755))?;
    let serve = || {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"]).arg(&copy);
        command.args(["serve", "--config"]).arg(data.join("portolan.toml")).kill_on_drop(true);
        run(command)
    };
    let shown = data.display();
    let advice = format!("belongs to root, and this process runs as nobody; run `chown -R nobody {shown}` as root");
    let output = serve().await?;
    let expected = format!("cannot use node.data_dir {shown}: it {advice}");
    assert!(output.code == Some(1) && output.stderr.contains(&expected), "{:?}: {}", output.code, output.stderr);

    // The node reads its keys with the configuration, before it opens the folder. One of them is elsewhere.
    chown(&data, Some(NOBODY.parse()?), None)?;
    chown(data.join("trust/node.key"), Some(0), Some(0))?;
    fs::set_permissions(folder.path().join("tls.key"), fs::Permissions::from_mode(0o600))?;
    let output = serve().await?;
    for reason in [format!("{shown}/trust/node.key {advice}"), "this user may not read it; give the node".to_owned()] {
        let expected = format!("with a private key: {reason}");
        assert!(output.code == Some(2) && output.stderr.contains(&expected), "{:?}: {}", output.code, output.stderr);
    }
    Ok(())
}

#[tokio::test]
async fn systemd_accepts_the_unit_and_isolates_the_node() -> Result<()> {
    if !tool::installed_or_skip("systemd-analyze", "systemd_accepts_the_unit_and_isolates_the_node") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let program = fs::canonicalize(binary())?.display().to_string();
    let unit = replace_required(UNIT, "/usr/bin/portolan", &program)?;
    fs::write(folder.path().join("portolan.service"), unit)?;
    for options in [
        ["verify", "--man=no", "--recursive-errors=yes"],
        // The scale ends at 100, for a service without any restrictions.
        ["security", "--offline=yes", "--threshold=20"],
    ] {
        let arguments = [&options[..], &["./portolan.service"]].concat();
        tool::run_in(WITHIN, Some(folder.path()), "systemd-analyze", &arguments).await?;
    }
    Ok(())
}
