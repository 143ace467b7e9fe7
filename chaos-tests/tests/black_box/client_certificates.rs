//! Robots that sign in with the certificate of their TLS connection.

use crate::operator_cli::portolan;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, tool, wait};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

/// Writes a CA as `NAME-ca.pem`, and a certificate of a client as `NAME.pem` with `NAME.key`.
fn create_client(folder: &Path, name: &str) -> Result<()> {
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    fs::write(folder.join(format!("{name}-ca.pem")), authority.self_signed(&authority_key)?.pem())?;
    // The name of the robot is the 17th, because a node must try all names of a certificate.
    let mut names: Vec<String> = (0..16).map(|number| format!("alias-{number}.example.org")).collect();
    names.push(format!("{name}.example.org"));
    let mut client = CertificateParams::new(names)?;
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = client.signed_by(&key, &Issuer::from_params(&authority, &authority_key))?;
    fs::write(folder.join(format!("{name}.pem")), certificate.pem())?;
    Ok(fs::write(folder.join(format!("{name}.key")), key.serialize_pem())?)
}

/// A node with HTTPS, which trusts the CA of `ci`.
struct Node {
    // The first field, so that the process ends before its folder is removed.
    _process: Child,
    folder: TempDir,
    public: String,
}

impl Node {
    async fn start(folder: TempDir, ports: &Ports) -> Result<Self> {
        let [public, peer, ops] = ports.addresses(0)?;
        let data = folder.path().join("node");
        let dir = data.display().to_string();
        let line = ["cluster", "init", "--name", "one", "--https", "--dir", &dir, "--public", &public];
        portolan(&[&line[..], &["--peer-address", &peer, "--ops", &ops]].concat()).await?.success_output()?;
        let log = File::create(folder.path().join("node.log"))?;
        let process = Command::new(binary())
            .args(["serve", "--config"])
            .arg(data.join("portolan.toml"))
            .env("PORTOLAN_PUBLIC_CLIENT_CA", folder.path().join("ci-ca.pem"))
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let ready = Registry::new(&ops, WITHIN);
        wait::until("the node to accept pushes", WITHIN, async || {
            let status = ready.get("/readyz/write").await.map_err(|error| error.to_string())?.status();
            if status.is_success() { Ok(()) } else { Err(status.to_string()) }
        })
        .await?;
        Ok(Self { _process: process, folder, public })
    }

    /// Runs a command with the admin token of the node.
    async fn administer(&self, line: &str) -> Result<()> {
        let path = |name: &str| self.folder.path().join("node").join(name).display().to_string();
        let (server, ca, token) = (format!("https://{}", self.public), path("trust/ca.pem"), path("admin.token"));
        let options = ["--server", &server, "--ca", &ca, "--token-file", &token];
        let words: Vec<&str> = line.split(' ').chain(options).collect();
        portolan(&words).await?.success_output().map(drop)
    }

    /// Requests the tags of a repository with these options of curl. Returns the status.
    async fn tags(&self, options: &[&str]) -> Result<String> {
        let url = format!("https://{}/v2/team/app/tags/list", self.public);
        let always = ["-sS", "--cacert", "node/trust/ca.pem", "-o", "tags", "-w", "%{http_code}", &url];
        tool::run_in(WITHIN, Some(self.folder.path()), "curl", &[&always[..], options].concat()).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_robot_signs_in_with_its_certificate() -> Result<()> {
    if !tool::installed_or_skip("curl", "a_robot_signs_in_with_its_certificate") {
        return Ok(());
    }
    let (folder, ports) = (tempfile::tempdir()?, Ports::take()?);
    for name in ["ci", "stranger"] {
        create_client(folder.path(), name)?;
    }
    let node = Node::start(folder, &ports).await?;
    for line in [
        "user add root --role admin",
        "robot add puller --certificate ci.example.org",
        "role grant team/app puller reader",
        "access enforce",
    ] {
        node.administer(line).await?;
    }
    let with = |name: &str| [format!("{name}.pem"), format!("{name}.key")];
    let [cert, key] = with("ci");
    // The robot may know that the repository does not exist.
    assert_eq!(node.tags(&["--cert", &cert, "--key", &key]).await?, "404");
    assert_eq!(node.tags(&[]).await?, "401", "clients need no certificate, but credentials");
    assert_eq!(
        node.tags(&["--cert", &cert, "--key", &key, "-u", "eve:wrong"]).await?,
        "401",
        "an Authorization header comes first"
    );
    let [cert, key] = with("stranger");
    assert!(node.tags(&["--cert", &cert, "--key", &key]).await.is_err(), "the node refuses certificates of another CA");
    Ok(())
}
