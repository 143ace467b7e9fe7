//! The RPM. No RHEL is at hand, so rpm installs its files in a folder, and its scripts run on Debian.

use super::{AMD64, ARM64, REPO, WITHIN, shell};
use crate::packages::{INIT, PUBLIC, QUICK, VERSION, pack_program, push_when_ready, requirements};
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::installed::{DebianMachine, PACKAGES, packages_or_skip};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// The names of the scripts in the queries of rpm.
const SCRIPTS: [&str; 4] = ["PREIN", "POSTIN", "PREUN", "POSTUN"];

/// Runs rpm for the system in `folder/root`, without dependencies and scripts.
async fn rpm(folder: &Path, operation: &str, package: &str) -> Result<String> {
    shell(folder, &format!("rpm --root \"$PWD/root\" {operation} --nodeps --noscripts '{package}'")).await
}

/// Writes each script of a package to a file with its name.
async fn write_scripts(package: &Path, folder: &Path) -> Result<()> {
    for name in SCRIPTS {
        shell(folder, &format!("rpm --query --queryformat '%{{{name}}}' --package '{}' >{name}", package.display()))
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_upgrade_and_a_removal_keep_the_settings_and_the_data() -> Result<()> {
    let Some((packages, _)) = requirements("an_upgrade_and_a_removal_keep_the_settings_and_the_data") else {
        return Ok(());
    };
    let work = TempDir::new()?;
    let root = work.path().join("root");
    let program = root.join("usr/bin/portolan");
    rpm(work.path(), "--install", &packages.join(AMD64.rpm()).to_string_lossy()).await?;
    let own_files = ["etc/default/portolan", "etc/portolan/portolan.toml", "var/lib/portolan/data"];
    shell(&root, "mkdir -p etc/default var/lib/portolan").await?;
    for file in own_files {
        fs::write(root.join(file), "of the operator")?;
    }

    let next = format!("portolan-{VERSION}+next-1.x86_64");
    for output in ["next", "again"] {
        pack_program(&program, &work.path().join(output), &["--version", "+next", "rpm"]).await?;
    }
    shell(work.path(), &format!("cmp next/{next}.rpm again/{next}.rpm")).await?;
    rpm(work.path(), "--upgrade", &format!("next/{next}.rpm")).await?;

    assert_eq!(shell(work.path(), "rpm --root \"$PWD/root\" --query --all").await?.trim(), next);
    for file in own_files {
        assert_eq!(fs::read_to_string(root.join(file))?, "of the operator", "{file}");
    }

    rpm(work.path(), "--erase", "portolan").await?;

    assert!(!program.exists());
    assert!(own_files.iter().all(|file| root.join(file).exists()));
    Ok(())
}

#[tokio::test]
async fn shellcheck_accepts_the_scripts() -> Result<()> {
    let Some(packages) = packages_or_skip("shellcheck_accepts_the_scripts") else { return Ok(()) };

    for architecture in [AMD64, ARM64] {
        let work = TempDir::new()?;
        let package = packages.join(architecture.rpm());
        write_scripts(&package, work.path()).await?;

        shell(work.path(), &format!("shellcheck --shell=sh {}", SCRIPTS.join(" "))).await?;
        let query = format!("rpm --query --queryformat '%{{ARCH}}' --package '{}'", package.display());
        assert_eq!(shell(work.path(), &query).await?, architecture.linux);
    }
    Ok(())
}

/// Runs the scripts in the order of rpm, and with its arguments.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scripts_create_the_user_restart_the_node_and_keep_its_data() -> Result<()> {
    let Some((packages, debian)) = requirements("the_scripts_create_the_user_restart_the_node_and_keep_its_data")
    else {
        return Ok(());
    };
    let work = TempDir::new()?;
    let package = packages.join(AMD64.rpm());
    write_scripts(&package, work.path()).await?;
    shell(work.path(), &format!("rpm2archive - <'{}' >files.tar.gz", package.display())).await?;
    let machine = DebianMachine::boot("eu-1", &debian, work.path()).await?;
    let run = async |line: &str| machine.shell(&format!("cd {PACKAGES} && {line}")).await;
    let process = async || run("systemctl show --value --property=MainPID portolan").await;

    let tarball_unit = "/etc/systemd/system/portolan.service";
    run(&format!("echo ExecStart=/usr/local/bin/portolan serve >{tarball_unit} && ! sh PREIN 1 && rm {tarball_unit}"))
        .await?;
    run("sh PREIN 1 && tar -xzf files.tar.gz -C / && sh POSTIN 1").await?;
    run(&format!("echo '{QUICK}' >>/etc/default/portolan")).await?;
    machine.run(&INIT).await?;
    let image = push_when_ready(PUBLIC).await?;
    let first = process().await?;

    run("sh PREIN 2 && sh POSTIN 2 && sh PREUN 1 && sh POSTUN 1").await?;
    assert_ne!(process().await?, first);
    Registry::new(PUBLIC, WITHIN).pull_and_compare(REPO, "v1", &image).await?;

    let output = run("sh PREUN 0 && sh POSTUN 0").await?;
    assert_eq!(process().await?, "0\n");
    assert!(output.contains("still in /var/lib/portolan"), "{output}");
    assert_eq!(run("stat --format=%U /var/lib/portolan/blobs").await?, "portolan\n");

    let output = run("sh PREIN 1 && sh POSTIN 1").await?;
    run(output.lines().last().ok_or("the script does not say how to start the node")?).await?;
    Registry::new(PUBLIC, WITHIN).pull_and_compare(REPO, "v1", &image).await?;
    assert!(run("cat /etc/default/portolan").await?.contains(QUICK));
    Ok(())
}
