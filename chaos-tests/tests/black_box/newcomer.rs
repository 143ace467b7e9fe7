//! Commands that people try before they have read the manual.

use crate::scanning::fixtures::{assert_fails, push, run};
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::Home;

async fn start() -> Result<Cluster> {
    let cluster = Cluster::start(Options { regions: vec!["eu"], access: true, ..Options::patient() }).await?;
    for name in ["team/app:one", "team/app:two"] {
        push(&cluster, name, &Image::seeded(1, &[100])).await?;
    }
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tags_and_images_go_to_the_trash_and_settings_are_previewed_and_listed() -> Result<()> {
    let cluster = start().await?;
    let tags =
        async || run(&cluster, "tag list --json").await.map(|list| ["\"one", "\"two"].map(|tag| list.contains(tag)));
    assert_fails(run(&cluster, "image rm team/app").await, &["give the tag"]);
    for host in ["other.invalid", "other.invalid:5000"] {
        assert_fails(run(&cluster, &format!("tag rm {host}/team/app:one")).await, &[host]);
    }
    for (line, left) in [("tag rm team/app:one", [false, true]), ("image remove team/app:one", [false, false])] {
        let output = run(&cluster, line).await?;
        assert_eq!((tags().await?, output.contains("one, two")), (left, !left[1]));
        run(&cluster, output.split('`').nth(1).ok_or("no advice")?.trim_start_matches("portolan")).await?;
        assert_eq!(tags().await?, [true, true]);
    }
    let before = run(&cluster, "settings export").await?;
    let preview = run(&cluster, "repo set / --regions eu --quota 7GiB --dry-run").await?;
    assert!(preview.contains("-> eu") && preview.contains("-> 7"), "{preview}");
    assert_eq!(run(&cluster, "settings export").await?, before);
    run(&cluster, "repo set team --immutable on*").await?;
    assert!(run(&cluster, "repo list").await?.contains("on*"));
    run(&cluster, "repo set team --restore 0s").await?;
    assert_fails(run(&cluster, "tag rm team/app:two").await, &["--yes"]);
    assert!(!run(&cluster, "tag rm team/app:two --yes").await?.contains("restore"));
    assert_fails(run(&cluster, "backup ls").await, &["./ls"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_is_checked_and_stored_and_the_login_of_podman_is_found() -> Result<()> {
    let (cluster, home, program) = (start().await?, Home::new()?, binary().display().to_string());
    let portolan = async |line: &str| {
        let line = format!("{line} --server {}", cluster.nodes()[0].registry);
        home.run_with_input("password", &program, &Vec::from_iter(line.split(' '))).await
    };
    let (docker, podman) = (home.path().join(".docker/config.json"), home.path().join("config/containers"));
    std::fs::write(home.path().join("password"), "wrong")?;
    assert!(portolan("login --user ci --password-stdin").await.is_err() && !docker.exists());
    std::fs::write(home.path().join("password"), cluster.add_robot(0, "ci", "team", "writer").await?)?;
    portolan("login --user ci --password-stdin").await?;
    std::fs::create_dir_all(&podman)?;
    std::fs::rename(&docker, podman.join("auth.json"))?;
    let outdated = serde_json::json!({ "auths": { &cluster.nodes()[0].registry: { "auth": "Y2k6b2xk" } } });
    std::fs::write(docker, outdated.to_string())?;
    portolan("tag rm team/app:one").await?;
    assert_fails(portolan("image rm team/app:two").await, &["maintainer"]);
    Ok(())
}
