//! The job that applies the file neither undoes nor overlooks what people have done in an emergency.

use super::ManagedCluster;
use portolan_test_kit::Result;

/// Applies a file, and returns the exit code and the export afterwards.
async fn merge(managed: &ManagedCluster, lines: &str) -> Result<(Option<i32>, String)> {
    managed.save("file", &format!("version = 1\n{lines}"))?;
    let code = managed.output("settings apply file --prune --yes").await?.code;
    Ok((code, managed.run("settings export").await?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_explicit_line_enables_an_account_that_a_command_has_disabled() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    for (is_disabled_by_command, keys, is_disabled, differs) in [
        (false, "disabled = true", true, false),
        (false, "", false, false),
        (true, "", true, true),
        (false, "disabled = true", true, false),
        (false, "", true, true),
        (false, "disabled = false", false, false),
        (false, "disabled = true", true, false),
        (true, "", true, true),
    ] {
        if is_disabled_by_command {
            managed.run("robot set ci --disable").await?;
        }
        let (code, export) = merge(&managed, &format!("[robots.ci]\n{keys}")).await?;
        assert!(code == Some(0) && export.contains("disabled") == is_disabled, "{keys}: {export}");
        let diff = managed.output("settings diff file").await?;
        assert_eq!([diff.code == Some(1), diff.stdout.contains("disabled = false")], [differs; 2], "{}", diff.stdout);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_shows_that_a_webhook_has_moved_to_another_server() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    managed.run(&format!("webhook set team ci --url http://{}/s3cret", managed.address())).await?;
    managed.save("file", &managed.run("settings export").await?)?;
    managed.run("settings diff file").await?;

    managed.run(&format!("webhook set team ci --merge --url https://{}/s3cret", managed.address())).await?;
    for (verb, code) in [("diff", 1), ("apply", 2)] {
        let output = managed.output(&format!("settings {verb} file")).await?;
        let text = output.stdout + &output.stderr;
        assert!(output.code == Some(code) && text.contains("https://"), "{text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_write_stops_no_revocation_unless_the_file_also_grants_a_role() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    merge(&managed, "robots.ci = {}\nprefixes.team.roles.writer = ['ci']").await?;
    // The port has no TLS.
    let failing = format!("robots.ci = {{}}\nprefixes.hub.upstream.url = 'https://{}'\n", managed.address());
    for (grant, is_kept) in [("prefixes.team.roles.reader = ['ci']", true), ("", false)] {
        let (code, export) = merge(&managed, &format!("{failing}{grant}")).await?;
        assert!(code == Some(1) && export.contains("writer") == is_kept && !export.contains("reader"), "{export}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_write_leaves_a_group_with_its_new_members_or_says_that_it_has_both() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    managed.run("user add ann").await?;
    managed.run("user add ben").await?;
    let failing = format!(
        "version = 1\ngroups.ops.members = ['ben']\nprefixes.hub.upstream.url = 'https://{}'\n",
        managed.address()
    );
    for (grant, has_both) in [("prefixes.team.roles.reader = ['ops']", true), ("", false)] {
        merge(&managed, "groups.ops.members = ['ann']").await?;
        managed.save("file", &format!("{failing}{grant}"))?;
        let errors = managed.output("settings apply file").await?.stderr;
        let export = managed.run("settings export").await?;
        assert_eq!(
            [errors.contains("groups.ops is partly changed"), export.contains("ann")],
            [has_both; 2],
            "{errors}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_name_the_gaps_that_their_change_leaves() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    let hook = format!("webhook set team ci --url http://{}/s3cret", managed.address());
    for line in [
        &hook,
        "webhook pause team ci",
        "gate set team --deny-severity high",
        "user add ann",
        "user add admin",
        "robot add bot",
    ] {
        managed.run(line).await?;
    }
    managed.run("repo set team/app --regions all --immutable stable").await?;
    managed.save("file", "version = 1")?;

    for (line, warning) in [
        ("settings diff file", "prefixes.team.webhooks.ci is paused"),
        ("settings apply file --prune --dry-run", "warning: prefixes.team.gate: "),
        ("repo set team --never-outside eu", "never_outside does not apply to team/app"),
        ("repo set team --immutable v*", "immutable does not apply to team/app"),
        ("robot revoke ann", "tokens of a user stay valid"),
        // The admin token has created these accounts under this name.
        ("user set admin --disable", "stay enabled: ann, bot"),
        ("client-config podman --mirror docker.io=hbu --no-fallback --output etc", "hbu is no cache"),
        ("client-config podman --output etc", "original registry again"),
    ] {
        let errors = managed.output(line).await?.stderr;
        assert!(errors.contains(warning), "{line}: {errors}");
    }
    Ok(())
}
