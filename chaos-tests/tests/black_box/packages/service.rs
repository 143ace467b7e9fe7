//! The Debian package on one machine, from the installation to the removal, and the archive for other systems.

use super::{
    ARCHITECTURE, INIT, PUBLIC, REPO, VERSION, WITHIN, debian_package, install, push_when_ready, requirements,
};
use crate::scanning::fixtures::{check_installation, database, trivy_or_skip, vulnerable};
use portolan_test_kit::client::Registry;
use portolan_test_kit::installed::{DebianMachine, PACKAGES};
use portolan_test_kit::{Result, wait};
use std::net::TcpListener;
use std::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_package_runs_a_node_and_a_purge_keeps_its_data() -> Result<()> {
    let Some((packages, debian)) = requirements("the_package_runs_a_node_and_a_purge_keeps_its_data") else {
        return Ok(());
    };
    let machine = DebianMachine::boot("eu-1", &debian, &packages).await?;
    let started = Instant::now();
    install(&machine).await?;
    machine.run(&INIT).await?;
    let image = push_when_ready(PUBLIC).await?;
    eprintln!("Debian package: first push after {:.1} s, 2 commands", started.elapsed().as_secs_f32());

    let registry = Registry::new(PUBLIC, WITHIN);
    machine.shell("echo PORTOLAN_NODE_ZONE=a >>/etc/default/portolan && systemctl reload portolan").await?;
    wait::until("the changed setting in the log", WITHIN, async || {
        let log = machine.log("portolan").await.map_err(|error| error.to_string())?;
        if log.contains("\"node.zone\"") { Ok(()) } else { Err(log) }
    })
    .await?;
    registry.pull_and_compare(REPO, "v1", &image).await?;
    // The command returns when the node serves again.
    machine.run(&["systemctl", "restart", "portolan"]).await?;
    registry.pull_and_compare(REPO, "v1", &image).await?;

    // A package that was only removed finds its configuration, and runs its node again.
    machine.run(&["apt-get", "remove", "--yes", "portolan"]).await?;
    assert!(registry.get("/v2/").await.is_err(), "the node still runs");
    install(&machine).await?;
    registry.pull_and_compare(REPO, "v1", &image).await?;

    // Monitoring may not read the keys of the node. The administrator sees the variables of the service.
    wait::until("a healthy node", WITHIN, async || {
        let health = ["runuser", "-u", "nobody", "--", "portolan", "health", "--write"];
        machine.run(&health).await.map_err(|error| error.to_string())
    })
    .await?;
    let settings = machine.run(&["portolan", "config", "show", "--changed"]).await?;
    // One variable is in the file, and one in the unit.
    for variable in ["PORTOLAN_NODE_ZONE", "PORTOLAN_LIMITS_MAINTENANCE_WAIT_MS"] {
        assert!(settings.contains(&format!("# {variable}\n")), "{settings}");
    }
    let user = machine.run(&["getent", "passwd", "portolan"]).await?;
    assert!(user.trim_end().ends_with(":/usr/sbin/nologin"), "{user}");
    let owned = machine.run(&["find", "/", "-xdev", "-user", "portolan", "-prune"]).await?;
    assert_eq!(owned, "/var/lib/portolan\n");
    machine.shell("test -s /usr/share/man/man1/portolan.1.gz && portolan help >/dev/null").await?;

    let output = machine.run(&["apt-get", "purge", "--yes", "portolan"]).await?;
    assert!(output.contains("still in /var/lib/portolan"), "{output}");
    machine.shell("test -d /var/lib/portolan/blobs && test ! -e /etc/portolan").await?;
    assert!(registry.get("/v2/").await.is_err(), "the node still runs");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trivy_runs_in_its_sandbox_under_the_unit() -> Result<()> {
    const NAME: &str = "trivy_runs_in_its_sandbox_under_the_unit";
    let Some(((packages, debian), trivy)) = requirements(NAME).zip(trivy_or_skip(NAME)) else { return Ok(()) };
    let shared = tempfile::TempDir::new()?;
    std::fs::copy(trivy, shared.path().join("trivy"))?;
    std::fs::copy(packages.join(debian_package("")), shared.path().join(debian_package("")))?;
    let machine = DebianMachine::boot("eu-1", &debian, shared.path()).await?;
    install(&machine).await?;
    machine.run(&INIT).await?;
    // The steps of `docs/scanning.md`. The wrapper fails unless the unit has allowed the lower priority.
    let wrapper = "#!/bin/sh\n[ $(nice) -ge 10 ] && exec /usr/bin/trivy \"$@\"";
    machine
        .shell(&format!("cp {PACKAGES}/trivy /usr/bin && echo '{wrapper}' | install /dev/stdin /usr/local/bin/trivy"))
        .await?;
    machine
        .shell("echo PORTOLAN_SCAN_TRIVY=/usr/local/bin/trivy >>/etc/default/portolan && systemctl restart portolan")
        .await?;
    push_when_ready(PUBLIC).await?;
    let registry = Registry::new(PUBLIC, WITHIN);
    registry.push("tools/trivy-db", "2", &database(1)?).await?;
    registry.push("team/scanned", "v1", &vulnerable()?).await?;
    check_installation(async |arguments| machine.run(&[&["portolan"], arguments].concat()).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_for_other_systems_runs_a_node() -> Result<()> {
    let Some((packages, debian)) = requirements("the_archive_for_other_systems_runs_a_node") else { return Ok(()) };
    let machine = DebianMachine::boot("eu-1", &debian, &packages).await?;
    let name = format!("portolan-{VERSION}-linux-{ARCHITECTURE}");
    // The steps of `docs/install.md`.
    for step in [
        format!("cd {PACKAGES} && sha256sum --check SHA256SUMS"),
        format!("tar -xzf {PACKAGES}/{name}.tar.gz -C /opt && cp -r /opt/{name}/bin /opt/{name}/share /usr/local"),
        format!("cp /opt/{name}/portolan.service /etc/systemd/system && useradd --system portolan"),
    ] {
        machine.shell(&step).await?;
    }
    machine.run(&INIT).await?;
    let image = push_when_ready(PUBLIC).await?;
    let program = machine.run(&["systemctl", "show", "--property=ExecStart", "portolan"]).await?;
    assert!(program.contains("path=/usr/local/bin/portolan "), "{program}");

    // A package would have no effect beside this unit. Its messages lead through the change.
    let Err(refused) = install(&machine).await else { return Err("the package is installed beside the unit".into()) };
    let output = machine.shell(&format!("dpkg --install {PACKAGES}/{} 2>&1 || true", debian_package(""))).await?;
    machine.shell(output.lines().find(|line| line.starts_with("  rm ")).ok_or(refused)?).await?;
    let output = machine.shell(&format!("dpkg --install {PACKAGES}/{}", debian_package(""))).await?;
    machine.shell(output.lines().find(|line| line.starts_with("  systemctl ")).ok_or("no advice")?).await?;

    let running = machine.shell("readlink /proc/$(systemctl show --value --property=MainPID portolan)/exe").await?;
    assert_eq!(running, "/usr/bin/portolan\n");
    Registry::new(PUBLIC, WITHIN).pull_and_compare(REPO, "v1", &image).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_start_names_the_port_or_the_folder() -> Result<()> {
    let Some((packages, debian)) = requirements("a_node_that_cannot_start_names_the_port_or_the_folder") else {
        return Ok(());
    };
    let machine = DebianMachine::boot("eu-1", &debian, &packages).await?;
    install(&machine).await?;
    let mount = "mount -t tmpfs -o size=40m,mode=750 tmpfs /var/lib/portolan && chown portolan: /var/lib/portolan";
    machine.shell(mount).await?;
    let init = [&INIT[..], &["--no-service"]].concat();
    let other_registry = TcpListener::bind(PUBLIC)?;
    let Err(refused) = machine.run(&init).await else { return Err("the port is in use".into()) };
    assert!(refused.to_string().contains("--public 127.0.0.1:5001"), "{refused}");
    drop(other_registry);
    machine.run(&init).await?;

    for (change, reason) in [
        ("mount -o remount,ro /var/lib/portolan", "Read-only file system"),
        ("mount -o remount,rw /var/lib/portolan && ! cat /dev/zero >/var/lib/portolan/zeros", "the disk is full"),
    ] {
        // systemd starts the node again and again.
        machine.run(&["systemctl", "stop", "portolan"]).await?;
        machine.shell(change).await?;
        assert!(machine.run(&["systemctl", "start", "portolan"]).await.is_err(), "the node starts: {reason}");
        wait::until(reason, WITHIN, async || {
            // The exit code says that the service does not run.
            let status = machine.shell("systemctl status --no-pager --full portolan || true").await;
            let status = status.map_err(|error| error.to_string())?;
            let is_explained = status.lines().any(|line| line.contains("/var/lib/portolan") && line.contains(reason));
            if is_explained { Ok(()) } else { Err(status) }
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_first_start_shows_its_cause_and_the_next_step() -> Result<()> {
    let Some((packages, debian)) = requirements("a_failed_first_start_shows_its_cause_and_the_next_step") else {
        return Ok(());
    };
    let machine = DebianMachine::boot("eu-1", &debian, &packages).await?;
    install(&machine).await?;
    // As usual, only root may read the key.
    let files = "-out /etc/portolan/registry.pem -keyout /etc/portolan/registry.key";
    let names = "-subj /CN=registry -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE";
    machine.shell(&format!("openssl req -x509 -newkey rsa:2048 -nodes {names} {files}")).await?;
    let tls = ["--tls-cert", "/etc/portolan/registry.pem", "--tls-key", "/etc/portolan/registry.key"];

    let Err(failed) = machine.run(&[&INIT[..], &tls].concat()).await else { return Err("the node starts".into()) };

    let message = failed.to_string();
    assert!(message.contains("may not read it") && message.contains("`systemctl restart portolan`"), "{message}");
    machine.shell("chown portolan /etc/portolan/registry.key && systemctl restart portolan").await.map(drop)
}
