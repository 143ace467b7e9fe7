//! Backups of clusters with an upstream.

use super::origin::{OriginFault, run, with_upstream};
use crate::backup::Place;
use crate::restore::Machine;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_pulls_only_from_the_backup_and_a_restore_names_the_imports() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let (root, images) = (tempfile::tempdir()?, [1, 2, 3, 4].map(|seed| Image::seeded(seed, &[1_000])));
    let place = Place::folder(&root.path().join("backup"));
    origin.client.push("app", "malware", &images[0]).await?;
    origin.client.push("app", "moved", &images[1]).await?;
    let list = root.path().join("images.txt");
    std::fs::write(&list, "app\n")?;
    run(&cluster, &format!("upstream import hub --from {} --every 6h --wait", list.display())).await?;
    run(&cluster, "image quarantine hub/app:malware --reason malware --yes").await?;
    origin.client.push("app", "moved", &images[2]).await?;
    origin.client.push("app", "partial", &images[3]).await?;
    proxy.fail(images[3].layers[0].digest, OriginFault::Status(404));
    cluster.registry(0).manifest("hub/app", "partial").await?;

    let requests = proxy.count("/manifests/");
    let report = place.back_up(&cluster, &["--same-disk", "--verify", "--restore", "--json"]).await?.json()?;
    assert_eq!(report["restored"]["pulled"], json!(["hub/app:moved", "hub/app:partial"]));
    assert_eq!(proxy.count("/manifests/"), requests);
    let summary = Machine::new(root.path(), "new")?.restore(&place, &[]).await?.json()?;
    assert_eq!([&summary["cancelled_imports"], &summary["missing"]], [&json!(["hub"]), &json!([])]);
    cluster.kill_all().await
}
