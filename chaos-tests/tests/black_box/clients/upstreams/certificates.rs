//! An upstream with a private CA, whose blobs are at a storage service with a public one.

use super::mock::{MockRegistry, plain};
use super::node::UpstreamNode;
use super::origin::words;
use crate::clients::daemon::Daemon;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Options;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::tool::{self, Home};

/// Writes `NAME-ca.pem`, and `NAME.pem` with its key for a server.
async fn issue(home: &Home, name: &str, host: &str) -> Result<()> {
    let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let authority = format!("{new} -subj /CN={name}-ca -keyout ca.key -out {name}-ca.pem");
    let server = format!(
        "{new} -subj /CN={name} -keyout {name}.pem.key -out {name}.pem -CA {name}-ca.pem -CAkey ca.key \
         -addext subjectAltName={host} -addext basicConstraints=CA:FALSE"
    );
    for line in [authority, server] {
        home.run("openssl", &words(&line)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_targets_of_redirects_may_have_another_ca_than_the_given_one() -> Result<()> {
    if !["openssl", "haproxy"].iter().all(|program| tool::installed_or_skip(program, "the CAs of upstreams")) {
        return Ok(());
    }
    let mock = MockRegistry::start(|call, state| {
        let target = call.url.as_str().replace("http://127.0.0.1", "https://localhost");
        let is_stored = call.kind == "blobs" && !call.is_redirected();
        if is_stored { call.redirect().with("location", &target) } else { plain(call, state) }
    })
    .await?;
    let (home, ports) = (Home::new()?, Ports::take()?);
    let ([registry, ..], folder) = (ports.addresses(0)?, home.path().display().to_string());
    let storage = registry.replace("127.0.0.1", "localhost");
    issue(&home, "private", "IP:127.0.0.1").await?;
    issue(&home, "public", "DNS:localhost").await?;
    let settings =
        format!("listen tls\nbind {registry} ssl crt private.pem crt public.pem\nserver mock {}\n", mock.address);
    std::fs::write(home.path().join("haproxy.cfg"), settings)?;
    let url = format!("https://{registry}");
    let _proxy = Daemon::start(home, "haproxy", &["-n", "100", "-f", "haproxy.cfg"], &["curl", "-sk", &url]).await?;

    let mut options = Options { regions: vec!["eu"], ..Options::patient() };
    options.environment.push(("SSL_CERT_FILE", format!("{folder}/public-ca.pem")));
    let mut node = UpstreamNode::with(options).await?;
    let set = format!("upstream set old --ca-file {folder}/private-ca.pem");
    node.expect(&format!("{set} --url https://{storage}"), 1, &["UnknownIssuer", "with --ca-file"]).await?;
    node.run(&format!("{set} --url {url} --allow-host {storage}")).await?;
    node.client.pull_and_compare("old/app", "v1", &mock.add("app", "v1", 1)).await?;
    node.cluster.kill_all().await
}
