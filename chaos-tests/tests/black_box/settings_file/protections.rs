//! No protection ends unnoticed: not by an override, a concurrent command, or the file of another cluster.

use super::ManagedCluster;
use portolan_test_kit::Result;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_an_inherited_protection_needs_a_confirmation() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    let protections = "--never-outside eu --ack-regions 1 --ack-copies 2 --immutable v* --restore 30d";
    managed.run(&format!("repo set team {protections} --retention keep~v*~always")).await?;

    for (name, options) in [
        ("a", "--regions all"),
        ("b", "--ack-regions 1 --ack-copies 1"),
        ("c", "--immutable stable"),
        ("d", "--restore 1d"),
        ("e", "--retention expire~*~older~9d"),
        ("f", "--regions all --quota 1GB"),
        ("g", "--copies 3 --restore 1d"),
    ] {
        let before = managed.run("settings export").await?;
        let line = format!("repo set team/{name} {options}");
        managed.run(&format!("{line} --dry-run")).await?;

        let refused = managed.output(&line).await?;
        assert!(refused.code == Some(2) && refused.stderr.contains(" of team\n"), "{line}: {}", refused.stderr);
        assert_eq!(managed.run("settings export").await?, before, "{line}");

        managed.run(&format!("{line} --yes")).await?;
        managed.run(&line).await?;
    }
    managed.run("repo set team/h --immutable v*,stable --restore 90d --retention expire~pr-*~older~1d").await?;

    managed.run("repo set own --never-outside eu").await?;
    assert_eq!(managed.output("repo set own --regions eu").await?.code, Some(2));
    managed.run("repo set own --regions eu --yes").await?;

    managed.save("file", "version = 1\nprefixes.'team/i'.restore = '1d'")?;
    assert_eq!(managed.output("settings apply file").await?.code, Some(2));
    managed.run("settings apply file --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_keep_each_change_and_only_replace_resets_the_others() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    let options = ["--never-outside eu", "--without-leader fail", "--immutable v*", "--merge --restore 9d"];

    for number in 0..5 {
        let [a, b, c, d] = options.map(|option| format!("repo set p{number} {option}"));
        tokio::try_join!(managed.run(&a), managed.run(&b), managed.run(&c), managed.run(&d))?;
    }
    managed.run("repo set p0 --replace --copies 1").await?;

    let export = managed.run("settings export").await?;
    for key in ["never_outside", "without_leader", "immutable", "restore"] {
        assert_eq!(export.matches(key).count(), 4, "{export}");
    }
    assert!(export.contains("[prefixes.p0]\ncopies = 1\n\n"), "{export}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_removes_only_the_overrides_that_weaken_the_file() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    managed.save("file", "version = 1\ndelegated = ['shop']\nprefixes.shop.never_outside = ['eu']")?;
    managed.run("settings apply file").await?;
    managed.run("repo set shop/app --regions all --copies 1 --immutable v* --yes").await?;

    for (line, code) in [
        ("diff file", 1),
        ("apply file", 0),
        ("apply file --prune", 2),
        ("diff file", 1),
        ("apply file --prune --yes", 0),
        ("diff file", 0),
    ] {
        assert_eq!(managed.output(&format!("settings {line}")).await?.code, Some(code), "{line}");
    }

    let export = managed.run("settings export").await?;
    assert!(export.contains("app\"]\ncopies = 1\nimmutable = \"v*\""), "{export}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_replaces_values_that_only_the_api_accepts() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    managed.save("file", "version = 1\nprefixes.team.quota = '1GB'")?;

    for (quota_bytes, restore_ms) in [(0, 0), (1, 1), (1_001, 1_500)] {
        let settings = serde_json::json!({ "quota_bytes": quota_bytes, "restore_ms": restore_ms });
        let answer = managed.cluster.request(0, reqwest::Method::PUT, "lifecycle?prefix=team", Some(&settings)).await?;
        assert_eq!(answer.0, 200);

        managed.run("settings apply file").await?;
        managed.run("settings diff file").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_is_refused_by_another_cluster() -> Result<()> {
    let (staging, production) = tokio::try_join!(ManagedCluster::start(), ManagedCluster::start())?;
    production.run("repo set prod --immutable v*").await?;
    let before = production.run("settings export").await?;

    production.save("file", &staging.run("settings export").await?)?;
    for line in ["settings diff file", "settings apply file --prune --yes"] {
        let refused = production.output(line).await?;
        assert!(refused.code == Some(2) && refused.stderr.contains("line 2: cluster: "), "{}", refused.stderr);
    }
    assert_eq!(production.run("settings export").await?, before);

    let id = before.split('"').nth(1).ok_or("no id")?;
    production.save("file", "version = 1")?;
    for line in ["settings diff file", "settings apply file"] {
        let plan = production.output(line).await?.stdout;
        assert!(plan.starts_with(&format!("cluster {id} at {}", production.address())), "{plan}");
    }
    Ok(())
}
