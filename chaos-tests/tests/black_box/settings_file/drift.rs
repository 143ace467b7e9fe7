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
