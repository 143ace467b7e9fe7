//! A cluster with images, accounts and settings of every kind, and the addresses of all pages.

use super::artifacts::{push_chart, push_model};
use crate::signed::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::Result;
use portolan_test_kit::browser::Browser;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Blob, CONFIG, INDEX, Image, descriptor};
use portolan_test_kit::plain_http::http_client;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Time limit for a step, on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(60);

/// The repository with images of every kind.
pub(super) const REPO: &str = "team/shop";

/// Runs a script in pages that do not escape it.
pub(super) const HOSTILE: &str = "<img src=x onerror=alert(1)>";

/// A user with a password. The name of each is also that of the role on `team`.
pub(super) const WRITER: (&str, &str) = ("writer", "correct horse");
pub(super) const READER: (&str, &str) = ("reader", "battery staple");

/// Every page, with a text that it shows to an admin at any width.
pub(super) const PAGES: [(&str, &str); 41] = [
    ("/ui/", "team/shop:latest"),
    ("/ui/repos/", "library"),
    ("/ui/?q=shop+v1.10", "team/shop:v1.10"),
    ("/ui/repos/team", "team/web"),
    ("/ui/repos/team/shop", "docker pull"),
    ("/ui/repos/team/shop?q=1.9", "v1.9"),
    ("/ui/images/team/shop:v1.9", HOSTILE),
    ("/ui/images/team/shop:latest", "linux/arm64"),
    ("/ui/images/tools/chart:1.2.0_b7", "replicas: 2"),
    ("/ui/images/tools/model:v1", HOSTILE),
    ("/ui/delete?image=team/shop:v1.9&image=team/shop:latest", "Remove 2 tags"),
    ("/ui/trash/team/shop", "v1.8"),
    ("/ui/trash/team", "team/shop"),
    ("/ui/repos/newcomers", "docker push"),
    ("/ui/untagged/team/web", "sha256:"),
    ("/ui/members/team", "Add a robot"),
    ("/ui/events/team", "Image deleted"),
    ("/ui/webhooks/team", "deploy"),
    ("/ui/webhooks/team?name=deploy", "Resume"),
    ("/ui/webhooks/team?name=deploy&remove=true", "Keep it"),
    ("/ui/settings/", "all repositories"),
    ("/ui/settings/team/shop?size=true", "expire pr-* older 30d"),
    ("/ui/vulnerabilities", "Scanning is not enabled"),
    ("/ui/regions", "Nodes and possible losses"),
    ("/ui/sites", "No site follows"),
    ("/ui/upstreams", "There are no upstreams"),
    ("/ui/activity", "Garbage collection"),
    ("/ui/audit", "team/shop"),
    ("/ui/users", "reader"),
    ("/ui/users/writer", "devs"),
    ("/ui/users/writer/remove", "Roles that end"),
    ("/ui/robots", "ci"),
    ("/ui/robots/ci", "writer"),
    ("/ui/robots/ci/revoke", "Revoke all secrets"),
    ("/ui/groups", "devs"),
    ("/ui/groups/devs", "writer"),
    ("/ui/roles", "writer"),
    ("/ui/roles/revoke?principal=writer&role=writer&prefix=team", "Revoke the role"),
    ("/ui/account", "docker login"),
    ("/ui/login", "Password or secret"),
    ("/ui/welcome?code=1.A.B", "Password"),
];

/// Starts a cluster that enforces access control, and fills it. `text`: what labels, annotations and commands contain.
pub(super) async fn start(options: Options, text: &str) -> Result<Cluster> {
    let cluster = Cluster::start(Options { access: true, ..options }).await?;
    add_people(&cluster).await?;
    push_images(&cluster, text).await?;

    // It is paused, because its receiver is no receiver.
    let webhook = json!({ "url": url(&cluster, 0, "/hook"), "tags": "release-*" });
    change(&cluster, Method::PUT, "webhooks?prefix=team&name=deploy", &webhook).await?;
    change(&cluster, Method::POST, "webhooks/pause?prefix=team&name=deploy", &Value::Null).await?;
    Ok(cluster)
}

/// The address of a page at a node.
pub(super) fn url(cluster: &Cluster, node: usize, page: &str) -> String {
    format!("http://{}{page}", cluster.nodes()[node].registry)
}

/// Signs in through the form, as a person does.
pub(super) async fn sign_in(browser: &Browser, cluster: &Cluster, (name, password): (&str, &str)) -> Result<()> {
    browser.open(&url(cluster, 0, "/ui/login?next=/ui/account")).await?;
    browser.fill("input[name=name]", name).await?;
    browser.fill("input[name=password]", password).await?;
    browser.click("form[action='/ui/login'] button").await?;
    browser.wait_for("h1", "Your account").await
}

/// [`sign_in`] as the user with all rights.
pub(super) async fn sign_in_admin(browser: &Browser, cluster: &Cluster) -> Result<()> {
    let admin = cluster.admin().ok_or("the cluster has no admin")?;
    sign_in(browser, cluster, (&admin.name, &admin.secret)).await
}

/// Sends a change to the admin API that must succeed.
pub(super) async fn change(cluster: &Cluster, method: Method, path: &str, body: &Value) -> Result<()> {
    let (status, text) = cluster.request(0, method, path, Some(body)).await?;
    if status.is_success() { Ok(()) } else { Err(format!("{path}: {body}: {status}: {text}").into()) }
}

async fn add_people(cluster: &Cluster) -> Result<()> {
    for (name, password) in [WRITER, READER] {
        change(cluster, Method::POST, "users", &json!({ "name": name, "password": password })).await?;
        let grant = json!({ "prefix": "team", "principal": name, "role": name });
        change(cluster, Method::PUT, "roles", &grant).await?;
    }
    let grant = json!({ "prefix": "newcomers", "principal": WRITER.0, "role": "maintainer" });
    change(cluster, Method::PUT, "roles", &grant).await?;
    cluster.add_robot(0, "ci", "team", "writer").await?;
    change(cluster, Method::POST, "groups", &json!({ "name": "devs" })).await?;
    change(cluster, Method::PUT, "groups/devs", &json!({ "add_members": [WRITER.0] })).await
}

/// Pushes versions of an image, the newest one for two platforms and with a signature, and deletes the oldest one.
async fn push_images(cluster: &Cluster, text: &str) -> Result<()> {
    let registry = cluster.admin_registry(0, WITHIN);
    // The next push leaves it without a tag.
    registry.push("team/web", "v2.0", &Image::seeded(7, &[50_000])).await?;
    for (seed, repo) in (0..).zip(["library/busybox", "team/web", "tools/lint"]) {
        registry.push(repo, "v2.0", &Image::seeded(seed, &[50_000])).await?;
    }
    push_chart(&registry, text).await?;
    push_model(&registry, text, "# Ranker\n\nSorts search results.").await?;
    let oldest = version_of_shop(8, "1.8", "amd64", text)?;
    registry.push(REPO, "v1.8", &oldest).await?;
    registry.push(REPO, "v1.9", &version_of_shop(9, "1.9", "amd64", text)?).await?;
    let newest = version_of_shop(10, "1.10", "amd64", text)?;
    let arm = version_of_shop(11, "1.10", "arm64", text)?;
    registry.push(REPO, &newest.manifest.digest.to_string(), &newest).await?;
    registry.push(REPO, &arm.manifest.digest.to_string(), &arm).await?;
    let index = image::index(&[(newest, "amd64"), (arm, "arm64")]);
    for tag in ["v1.10", "latest"] {
        registry.push_manifest(REPO, tag, INDEX, &index).await?;
    }
    let key = CosignKey::generate();
    change(cluster, Method::PUT, "signers?prefix=team&name=release", &json!({ "key": key.public() })).await?;
    attach(&registry, REPO, &index.digest, &key.bundle(&index.digest, SIGNATURE)).await?;
    let settings = json!({ "retention": ["expire pr-* older 30d"], "quota_bytes": 5_000_000_000_u64 });
    cluster.set_lifecycle(0, "team", &settings).await?;
    delete(cluster, &format!("{REPO}/manifests/{}", oldest.manifest.digest)).await
}

/// An image like those that real builds push. `text` is in everything that its author can choose.
fn version_of_shop(seed: u64, version: &str, architecture: &str, text: &str) -> Result<Image> {
    let mut image = Image::seeded(seed, &[400_000, 60_000]);
    let mut config: Value = serde_json::from_slice(&image.config.bytes)?;
    config["architecture"] = json!(architecture);
    config["created"] = json!("2026-12-01T08:00:00Z");
    config["config"] = json!({
        "User": "shop", "WorkingDir": "/srv", "Entrypoint": ["/usr/bin/shop"], "Cmd": ["serve", text],
        "Env": [format!("SHOP_VERSION={version}"), format!("SHOP_TITLE={text}")], "ExposedPorts": { "8080/tcp": {} },
        "Labels": { "org.opencontainers.image.version": version, "org.opencontainers.image.description": text },
    });
    config["history"] = json!([
        { "created_by": "COPY rootfs / # buildkit" },
        { "created_by": format!("RUN /bin/sh -c install-shop {version} # {text}") },
        { "created_by": "ENTRYPOINT [\"/usr/bin/shop\"]", "empty_layer": true },
    ]);
    image.config = Blob::new(config.to_string().into_bytes());
    let mut manifest: Value = serde_json::from_slice(&image.manifest.bytes)?;
    manifest["config"] = descriptor(CONFIG, &image.config);
    manifest["annotations"] = json!({ "org.opencontainers.image.title": text });
    image.manifest = Blob::new(manifest.to_string().into_bytes());
    Ok(image)
}

/// Deletes as a registry client does.
pub(super) async fn delete(cluster: &Cluster, path: &str) -> Result<()> {
    let admin = cluster.admin().ok_or("the cluster has no admin")?;
    let request = http_client().delete(url(cluster, 0, &format!("/v2/{path}"))).timeout(WITHIN);
    request.basic_auth(&admin.name, Some(&admin.secret)).send().await?.error_for_status()?;
    Ok(())
}
