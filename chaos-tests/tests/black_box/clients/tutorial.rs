//! Runs every command of `docs/tutorial.md`, with other ports and without Docker Hub.
//!
//! A comment states what the reader sees: `fails with "TEXT"` or `prints "TEXT"`. With `soon` or `within`, the reader
//! repeats the command until then.

use crate::clients::docker::start_engine;
use crate::clients::shared::busybox;
use crate::pages::markdown::{blocks, commands, read, replace_required};
use crate::pages::terminal::Terminal;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, tool, wait};
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Mutex;

const PAGE: &str = "docs/tutorial.md";
const WITHIN: Duration = Duration::from_secs(180);
/// The line after the output of a command with an exit code other than 0.
const FAILED: &str = "the command has failed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tutorial_leads_from_an_empty_folder_to_a_restored_cluster() -> Result<()> {
    const NAME: &str = "the_tutorial_leads_from_an_empty_folder_to_a_restored_cluster";
    let programs = ["cosign", "dockerd", "fuser"];
    if !(programs.iter().all(|program| tool::installed_or_skip(program, NAME)) && tool::root_or_skip(NAME)) {
        return Ok(());
    }
    let (ports, engine) = (Ports::take()?, start_engine("{}").await?);
    let home = engine.home().path();
    fs::write(home.join("root.tar"), &busybox("amd64").await?.layers[0].bytes)?;
    fs::create_dir(home.join("bin"))?;
    std::os::unix::fs::symlink(fs::canonicalize(binary())?, home.join("bin/portolan"))?;
    let result = follow(home, ports.base()).await;
    engine.stop().await?;
    result
}

async fn follow(home: &Path, base: u16) -> Result<()> {
    let mut page = replace_required(&read(PAGE)?, "docker pull busybox", "docker import root.tar busybox")?;
    page = replace_required(&page, "portolan dev\n", &format!("portolan dev --base-port {base}\n"))?;
    for offset in [0, 1, 2, 2000, 4100] {
        page = replace_required(&page, &format!(":{}", 5001 + offset), &format!(":{}", base + offset))?;
    }
    let registry = Registry::new(&format!("127.0.0.1:{base}"), WITHIN);
    let (mut first, second) = (open(home, "dev.log")?, Mutex::new(open(home, "reader.log")?));
    for command in blocks(PAGE, &page).iter().filter(|block| block.language == "sh").flat_map(commands) {
        let line = command.text.as_str();
        eprintln!("{}: {line}", command.place);
        if line.contains("portolan dev ") {
            first.enter(line).await?;
            first.wait_for(&format!("Console: http://localhost:{base}/ui/")).await?;
            wait_for_path(&registry, "/ui/").await?;
        } else if line.starts_with("portolan restore ") {
            first.interrupt().await?;
            first = open(home, "restored.log")?;
            first.run(line).await?;
        } else if line.starts_with("portolan serve ") {
            first.enter(line).await?;
            first.wait_for("serving").await?;
            wait_for_path(&registry, "/readyz/fresh").await?;
        } else if line.contains("# soon") || line.contains("# within") {
            wait::until(line, WITHIN, async || check(&second, home, line).await.map_err(|error| error.to_string()))
                .await?;
        } else {
            check(&second, home, line).await?;
        }
    }
    first.interrupt().await
}

fn open(home: &Path, log: &str) -> Result<Terminal> {
    let environment = [
        ("HOME", home.display().to_string()),
        ("PATH", format!("{}/bin:{}", home.display(), std::env::var("PATH")?)),
        ("DOCKER_HOST", format!("unix://{}/socket", home.display())),
        ("COSIGN_PASSWORD", String::new()),
    ];
    Terminal::open(home, home.join(log), &environment)
}

async fn wait_for_path(registry: &Registry, path: &str) -> Result<()> {
    wait::until(path, WITHIN, async || {
        let status = registry.get(path).await.map_err(|error| error.to_string())?.status();
        if status.is_success() { Ok(()) } else { Err(status.to_string()) }
    })
    .await
}

/// Runs a command, and compares its result with its comment.
async fn check(terminal: &Mutex<Terminal>, home: &Path, line: &str) -> Result<()> {
    terminal.lock().await.run(&format!("{{ {line}\n}} >output 2>&1 || echo '{FAILED}' >>output")).await?;
    let output = fs::read_to_string(home.join("output"))?;
    let comment = line.split_once(" # ").unwrap_or_default().1;
    let quoted = comment.split('"').nth(1).unwrap_or_default();
    if output.contains(FAILED) != comment.contains("fails") || !output.contains(quoted) {
        return Err(format!("{line}: {output}").into());
    }
    eprintln!("{output}");
    Ok(())
}
