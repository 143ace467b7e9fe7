//! A cluster whose certificates lead to the CA of its operator.

use super::{REPO, create_cluster_with};
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::{self, Home};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_join_with_certificates_of_an_intermediate_ca() -> Result<()> {
    if !tool::installed_or_skip("openssl", "nodes_join_with_certificates_of_an_intermediate_ca") {
        return Ok(());
    }
    let (home, root) = (Home::new()?, tempfile::tempdir()?);
    let openssl = async |line: &str| home.run("openssl", &line.split(' ').collect::<Vec<&str>>()).await;
    let create = "req -x509 -noenc -days 400 -addext keyUsage=critical,keyCertSign,cRLSign";
    openssl(&format!("{create} -newkey rsa:2048 -subj /CN=root -keyout root.key -out root.pem")).await?;
    let signed = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -CA root.pem -CAkey root.key";
    openssl(&format!("{create} {signed} -subj /O=example/CN=registry -keyout ca.key -out ca.pem")).await?;
    let [certificate, key] = ["ca.pem", "ca.key"].map(|name| home.path().join(name).display().to_string());
    let nodes = create_cluster_with(root.path(), &["--ca-cert", &certificate, "--ca-key", &key]).await?;

    let image = Image::seeded(12, &[100_000]);
    nodes[1].registry().push(REPO, "v1", &image).await?;
    for node in &nodes {
        node.registry().pull_and_compare(REPO, "v1", &image).await?;
        let chain = node.trust("node.pem").display().to_string();
        home.run("openssl", &["verify", "-CAfile", "root.pem", "-untrusted", &chain, &chain]).await?;
    }
    Ok(())
}
