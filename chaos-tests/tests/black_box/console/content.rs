//! What the pages say about artifacts, holds, caches and settings. These tests need no browser.

use super::artifacts::{attach_readme, push_model};
use super::setup::{HOSTILE, READER, WITHIN, start, url};
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::site::{Site, eventually};
use portolan_test_kit::{Result, tool};
use reqwest::Response;
use serde_json::Value;

const ESCAPED: &str = "&lt;img src=x onerror=alert(1)&gt;";

/// A person who sends a name and a password with each request.
struct Visitor {
    origin: String,
    name: String,
    password: String,
}

impl Visitor {
    fn new(cluster: &Cluster, (name, password): (&str, &str)) -> Self {
        Self { origin: url(cluster, 0, ""), name: name.to_owned(), password: password.to_owned() }
    }

    fn admin(cluster: &Cluster) -> Result<Self> {
        let admin = cluster.admin().ok_or("the cluster has no admin")?;
        Ok(Self::new(cluster, (&admin.name, &admin.secret)))
    }

    async fn get(&self, path: &str) -> Result<Response> {
        let request = http_client().get(format!("{}{path}", self.origin)).timeout(WITHIN);
        Ok(request.basic_auth(&self.name, Some(&self.password)).send().await?)
    }
}

/// Returns a page that has to contain these texts.
async fn page(visitor: &Visitor, address: &str, expected: &[&str]) -> Result<String> {
    let text = visitor.get(&format!("/ui/{address}")).await?.error_for_status()?.text().await?;
    assert!(!text.contains(HOSTILE), "{address}: {text}");
    for part in expected {
        assert!(text.contains(part), "{address} lacks {part}: {text}");
    }
    Ok(text)
}

/// Runs `portolan LINE` in a shell, as the admin.
async fn shell(cluster: &Cluster, line: &str) -> Result<String> {
    let admin = cluster.admin().ok_or("the cluster has no admin")?;
    let variables = [
        ("PORTOLAN_SERVER", cluster.nodes()[0].registry.clone()),
        ("PORTOLAN_USER", admin.name.clone()),
        ("PORTOLAN_PASSWORD", admin.secret.clone()),
    ];
    tool::run_with(WITHIN, &variables, "sh", &["-c", &format!("\"$0\" {line}"), &binary().to_string_lossy()]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn charts_and_models_show_their_files_as_text_to_those_who_may_pull_them() -> Result<()> {
    let cluster = start(Site::one_node(), HOSTILE).await?;
    let (admin, host) = (Visitor::admin(&cluster)?, &cluster.nodes()[0].registry);
    let (chart, model) = ("images/tools/chart:1.2.0_b7", "images/tools/model:v1");
    let helm = format!(">helm pull oci://{host}/tools/chart --version 1.2.0+b7<");
    page(&admin, "repos/tools/chart", &[&helm, ">Helm chart<"]).await?;
    page(&admin, "?q=chart+1.2.0%2Bb7", &["tools/chart:1.2.0_b7"]).await?;
    page(&admin, chart, &[&helm, "--plain-http", &format!("# Shop\n\n{ESCAPED}"), "replicas: 2"]).await?;
    page(&admin, model, &[">Model<", "modctl pull", ">weights/model.safetensors<", ESCAPED, "# Ranker"]).await?;
    assert_eq!(Visitor::new(&cluster, READER).get("/api/v1/documents?image=tools/model:v1").await?.status(), 403);
    attach_readme(&cluster.admin_registry(0, WITHIN), "tools/lint", "v2.0", "# Lint").await?;
    page(&admin, "images/tools/lint:v2.0", &["# Lint"]).await?;

    for (bytes, remark) in [(1 << 20, "the beginning of the file"), (5 << 20, "larger than 4 MiB")] {
        push_model(&cluster.admin_registry(0, WITHIN), &"n".repeat(100_000), &"a".repeat(bytes)).await?;
        assert!(page(&admin, model, &[remark]).await?.len() < 100_000);
    }
    shell(&cluster, "image quarantine tools/chart:1.2.0_b7 --reason leak --yes").await?;
    assert!(!page(&admin, chart, &["the image is quarantined"]).await?.contains("replicas"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_has_its_own_holds_and_an_index_the_description_of_its_platforms() -> Result<()> {
    let cluster = start(Site::one_node(), HOSTILE).await?;
    let admin = Visitor::admin(&cluster)?;
    page(&admin, "images/team/shop:latest", &[&format!("<p>{ESCAPED}</p>")]).await?;
    for tag in ["v1.9", "v1.10"] {
        shell(&cluster, &format!("image hold team/shop:{tag} --as keeps-{tag} --reason '{HOSTILE}'")).await?;
    }
    for tag in ["v1.9", "v1.10"] {
        let address = format!("images/team/shop:{tag}");
        assert_eq!(page(&admin, &address, &[&format!(">keeps-{tag}")]).await?.matches(">keeps-").count(), 1);
        assert!(!page(&Visitor::new(&cluster, READER), &address, &["docker pull"]).await?.contains("keeps-"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_is_marked_before_its_first_pull_and_its_import_is_listed() -> Result<()> {
    let (cluster, origin) = tokio::try_join!(start(Site::one_node(), "text"), Cluster::start(Site::one_node()))?;
    let (admin, url) = (Visitor::admin(&cluster)?, format!("http://{}", origin.nodes()[0].registry));
    origin.registry(0).push("base", "v1", &Image::seeded(1, &[100])).await?;
    shell(&cluster, &format!("upstream set mirror --url {url}")).await?;
    let mark = format!("cache of <code>{url}</code>");
    page(&admin, "repos/mirror", &[&mark]).await?;
    for address in ["/ui/repos/mirror", "/ui/repos/", "/ui/upstreams"] {
        assert!(!Visitor::new(&cluster, READER).get(address).await?.text().await?.contains(&url), "{address}");
    }
    let list = tempfile::NamedTempFile::new()?;
    std::fs::write(&list, "base\n")?;
    shell(&cluster, &format!("upstream import mirror --wait --from {}", list.path().display())).await?;
    page(&admin, "repos/", &[&mark, "href=\"/ui/upstreams\""]).await?;
    page(&admin, "upstreams", &[&url, "done</span>", "1 tag, "]).await?;
    Ok(())
}

/// The tags of `app`, from pages of one tag each.
async fn sorted(client: &Registry, order: &str) -> Result<String> {
    let (mut tags, mut after) = (Vec::new(), Some(String::new()));
    while let Some(position) = after {
        let address = format!("/api/v1/tags?repo=app&n=1&sort={order}&after={position}");
        let report: Value = client.get(&address).await?.error_for_status()?.json().await?;
        tags.extend(report["tags"][0]["tag"].as_str().map(str::to_owned));
        after = report["next"].as_str().map(str::to_owned);
    }
    Ok(tags.join(" "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tags_are_sorted_by_push_size_and_pull_across_pages() -> Result<()> {
    let cluster = Cluster::start(Site::one_node()).await?;
    let client = cluster.registry(0);
    for (seed, (tag, bytes)) in (0..).zip([("v2", 9_000), ("v1", 5_000), ("v3", 1_000)]) {
        client.push("app", tag, &Image::seeded(seed, &[bytes])).await?;
    }
    for (order, expected) in [("version", "v3 v2 v1"), ("pushed", "v3 v1 v2"), ("size", "v2 v1 v3")] {
        assert_eq!(sorted(&client, order).await?, expected, "{order}");
    }
    let text = client.get("/ui/repos/app?sort=size").await?.text().await?;
    assert!(text.contains("aria-current=\"page\">Largest") && text.contains("tag-v1"), "{text}");
    assert!(text.find("tag-v1") < text.find("tag-v3"), "{text}");
    client.manifest("app", "v1").await?;
    eventually("the time of a pull", async || {
        let tags = sorted(&client, "pulled").await?;
        if tags == "v1 v3 v2" { Ok(()) } else { Err(tags.into()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offered_commands_have_the_current_settings_and_so_change_nothing() -> Result<()> {
    let cluster = start(Site::one_node(), "text").await?;
    let region = &cluster.nodes()[0].region;
    let placement = format!(
        "repo set prod --never-outside {region} --copies 1 --ack-regions 1 --ack-copies 1 --tag-reads bounded:2s \
         --without-leader fail --blob-checks regional"
    );
    let gate = "gate set prod --tags 'v*,!v*-rc*' --signed-by ci --attested 'https://slsa.dev/provenance/v1=ci' \
                --deny-severity 'critical,high=30d' --max-database-age 7d --include-unfixed --rehearse";
    let identity = r"--issuer https://id.example.org --identity 'https://ci.example.org/it'\''s/$(false)/*'";
    shell(&cluster, &placement).await?;
    shell(&cluster, &format!("signer set prod ci {identity}")).await?;
    shell(&cluster, gate).await?;
    let before = shell(&cluster, "settings export").await?;

    let text = page(&Visitor::admin(&cluster)?, "settings/prod", &[]).await?;
    let offered: Vec<_> =
        text.split("data-copy=\"portolan ").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let signer = format!("signer set prod ci {identity}");
    assert_eq!(offered, [&placement, gate, &signer]);
    for line in offered {
        shell(&cluster, line).await?;
    }
    assert_eq!(shell(&cluster, "settings export").await?, before);
    Ok(())
}
