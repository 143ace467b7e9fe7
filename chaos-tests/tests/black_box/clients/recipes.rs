//! Runs every command of `docs/recipes.md`, with other addresses. A second cluster is behind the air gap.

use super::shared::{layers, manifest, pull_and_verify, referrers};
use super::typing::{check, install, open};
use crate::pages::markdown::{blocks, commands, read, replace_required};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, source_tree};
use portolan_test_kit::site::Site;
use portolan_test_kit::tool::{self, Home};
use std::fs;
use std::path::Path;
use tokio::sync::Mutex;

const PAGE: &str = "docs/recipes.md";
const MODEL: &str = "models/llm";
const MODEL_FILES: [&str; 2] = ["config.json", "model.safetensors"];
const FAR: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recipes_deliver_a_chart_and_a_model_and_cross_an_air_gap() -> Result<()> {
    const NAME: &str = "the_recipes_deliver_a_chart_and_a_model_and_cross_an_air_gap";
    if !["helm", "oras"].iter().all(|program| tool::installed_or_skip(program, NAME)) {
        return Ok(());
    }
    let (cluster, plant) = (Cluster::start(Options::patient()).await?, Cluster::start(Site::one_node()).await?);
    let folder = Home::new()?;
    let home = folder.path();
    fs::write(home.join("config.json"), r#"{"layers": 2}"#)?;
    fs::write(home.join("model.safetensors"), source_tree(1, 0))?;
    fs::write(home.join("README.md"), "# A model\n")?;
    follow(home, &cluster, &plant).await?;

    check_layers(&cluster, "charts/web", "1.2.0", home, &["web-1.2.0.tgz"]).await?;
    let template = "web/templates/service.yaml";
    assert_eq!(digest_of(&home.join("pulled").join(template))?, digest_of(&home.join(template))?);

    check_layers(&cluster, MODEL, "v1", home, &MODEL_FILES).await?;
    check_layers(&cluster, MODEL, "v1", &home.join("llm"), &MODEL_FILES).await?;

    let model = pull_and_verify(&plant, 0, MODEL, "v1").await?;
    assert_eq!(model, manifest(&cluster, 0, MODEL, "v1").await?.1);
    let cards = referrers(&plant, 0, MODEL, &model).await?;
    assert_eq!(cards, referrers(&cluster, 0, MODEL, &model).await?);
    let card = &cards.first().ok_or("the model has no referrer")?.0;
    pull_and_verify(&plant, 0, MODEL, card).await?;
    check_layers(&plant, MODEL, card, home, &["README.md"]).await
}

async fn follow(home: &Path, cluster: &Cluster, plant: &Cluster) -> Result<()> {
    let mut page = read(PAGE)?;
    for (address, node) in [
        ("localhost:5001", &cluster.nodes()[0]),
        ("localhost:5003", &cluster.nodes()[FAR]),
        ("plant.example.org", &plant.nodes()[0]),
    ] {
        page = replace_required(&page, address, &node.registry)?;
    }
    // By default, oras uses plain HTTP only for this name.
    page = replace_required(&page, "127.0.0.1", "localhost")?;
    install(home)?;
    let terminal = Mutex::new(open(home, "reader.log")?);
    for command in blocks(PAGE, &page).iter().filter(|block| block.language == "sh").flat_map(commands) {
        eprintln!("{}: {}", command.place, command.text);
        check(&terminal, home, &command.text).await?;
    }
    Ok(())
}

/// Fails unless the layers of a manifest are exactly these files.
async fn check_layers(cluster: &Cluster, repo: &str, reference: &str, folder: &Path, files: &[&str]) -> Result<()> {
    let wanted = files.iter().map(|file| digest_of(&folder.join(file))).collect::<Result<Vec<_>>>()?;
    assert_eq!(layers(&manifest(cluster, 0, repo, reference).await?.0), wanted, "{files:?} in {}", folder.display());
    Ok(())
}

fn digest_of(file: &Path) -> Result<String> {
    Ok(Blob::new(fs::read(file)?).digest.to_string())
}
