//! Clients that are signed in follow redirects to a bucket, which refuses requests with the token of the registry.

use super::buildkit;
use super::commands::{CLIENTS, ClientCommands};
use super::session::Session;
use crate::buckets::shared::{REGION, options, set_storage};
use portolan_test_kit::Result;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;

/// Smaller blobs than 1 MiB are not redirected.
const LAYER_BYTES: usize = 1_200_000;

/// These clients refuse a redirect to a private IP address, such as that of the test's bucket. The manual says so.
const REFUSING: [&str; 2] = ["crane", "cosign"];

/// Pushes an image, and pulls it in another home folder, which lacks its layer.
async fn push_and_pull(client: &ClientCommands, host: &str, secret: &str, image: &Image) -> Result<()> {
    // Signatures are too small for a redirect.
    let pull = if client.name == "cosign" { &["cosign save --dir=back {image}"] } else { client.pull };
    for (commands, image) in [(client.push, image), (pull, &Image::seeded(2, &[1_000]))] {
        let mut session = Session::start(client, host, secret, image).await?;
        session.sign_in().await?;
        let result = session.run(commands, "team").await;
        session.stop().await?;
        result?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_follow_redirects_to_a_bucket_unless_they_refuse_its_private_address() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("redirects with every client").await? else { return Ok(()) };
    let cluster = Cluster::start(Options { access: true, ..options(1, &[]) }).await?;
    set_storage(&cluster, &minio.arguments(REGION), &["--redirect", "on"]).await?;
    let secret = cluster.add_robot(0, "ci", "team", "maintainer").await?;
    // Clients in Go keep their token for another port of the same host name, and the bucket is at 127.0.0.1.
    let host = cluster.nodes()[0].registry.replace("127.0.0.1", "localhost");
    let image = Image::seeded(1, &[LAYER_BYTES]);
    for repo in ["team/cosign", "team/base"] {
        cluster.registry(0).with_login("ci", &secret).push(repo, "v1", &image).await?;
    }

    let mut failures = Vec::new();
    for client in &CLIENTS {
        if !client.can_run() {
            continue;
        }
        let result = push_and_pull(client, &host, &secret, &image).await;
        match (result, minio.proxy.take_counts().signed_reads) {
            (Err(error), 0) if REFUSING.contains(&client.name) && error.to_string().contains("SSRF protection") => {
                eprintln!("{} refuses redirects to a private address", client.name);
            }
            (Err(error), _) => failures.push(format!("{}: {error}", client.name)),
            (Ok(()), 0) => failures.push(format!("{} did not read from the bucket", client.name)),
            (Ok(()), _) => eprintln!("{} follows redirects", client.name),
        }
    }
    if buildkit::pull_base(&host, &secret).await? && minio.proxy.counts().signed_reads == 0 {
        failures.push("buildkit did not read from the bucket".to_owned());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}
