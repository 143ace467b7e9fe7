//! Nodes with the packaged programs: on old systems, with large pages, and on two kinds of processors.

use super::{AMD64, ARM64, Architecture, EMULATOR, REPO, WITHIN, shell};
use crate::deltas::{OUTCOMES, limit_links, version, wait_copies};
use crate::encryption::shared::check_encrypted;
use portolan_test_kit::cluster::{Cluster, Machines, MasterKeyFile, Options, fast_changes};
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::{folder_or_skip, packages_or_skip};
use portolan_test_kit::samples::Samples;
use portolan_test_kit::{Result, state_hash, tool};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The libraries of Debian 12 for arm64.
const CURRENT_ARM64_SYSTEM: &str = "/usr/aarch64-linux-gnu";

/// The programs of both tarballs.
struct Programs {
    folder: TempDir,
}

impl Programs {
    async fn unpack_or_skip() -> Result<Option<Self>> {
        let Some(packages) = packages_or_skip("platforms") else { return Ok(None) };
        let programs = Self { folder: TempDir::new()? };

        for architecture in [AMD64, ARM64] {
            let program = programs.file(architecture);
            let unpack = format!("tar -xzOf {} --wildcards '*/bin/portolan'", architecture.tarball());
            shell(&packages, &format!("{unpack} >'{0}' && chmod +x '{0}'", program.display())).await?;
        }
        Ok(Some(programs))
    }

    fn file(&self, architecture: Architecture) -> PathBuf {
        self.folder.path().join(architecture.debian)
    }

    /// Returns a script that starts a program through a loader or the emulator.
    fn started_by(&self, architecture: Architecture, launcher: &[&str]) -> Result<PathBuf> {
        let program = self.file(architecture).display().to_string();
        tool::write_wrapper(self.folder.path(), &[launcher, &[&program]].concat())
    }

    fn emulated(&self) -> Result<PathBuf> {
        self.started_by(ARM64, &[EMULATOR, "-L", CURRENT_ARM64_SYSTEM])
    }
}

fn options(program: &Path) -> Options {
    let mut options = Options { program: Some(program.to_owned()), ..Options::patient_with_changes() };
    options.environment.extend(fast_changes());
    options
}

/// Creates a cluster of one node, which has to serve a pushed image also after a crash.
async fn check_single_node(program: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::create(Machines::loopback(&["eu"]), options(program)).await?;
    let image = Image::seeded(1, &[3 << 20, 1_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;

    cluster.kill(0).await?;
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_program_serves_with_the_glibc_of_rhel_8() -> Result<()> {
    let Some(programs) = Programs::unpack_or_skip().await? else { return Ok(()) };
    let Some(systems) = folder_or_skip("PORTOLAN_OLD_SYSTEMS", "platforms") else { return Ok(()) };
    let root =
        |architecture: Architecture| format!("{}/{}-conda-linux-gnu/sysroot", systems.display(), architecture.linux);
    let libraries = format!("{}/lib64", root(AMD64));
    let loader = format!("{libraries}/ld-linux-x86-64.so.2");

    for program in [
        programs.started_by(AMD64, &[&loader, "--library-path", &libraries])?,
        // The processor of a Raspberry Pi 3, which has only the first version of the instructions.
        programs.started_by(ARM64, &[EMULATOR, "-cpu", "cortex-a53", "-L", &root(ARM64)])?,
    ] {
        let cluster = check_single_node(&program).await?;

        let mapped = std::fs::read_to_string(format!("/proc/{}/maps", cluster.pid(0)?.as_raw_nonzero()))?;
        assert!(mapped.contains("/libc-2.28.so"), "{mapped}");
    }
    Ok(())
}

/// The emulator crashes with large pages and the old glibc, so this uses a current one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_for_arm64_serves_with_large_pages() -> Result<()> {
    let Some(programs) = Programs::unpack_or_skip().await? else { return Ok(()) };

    for bytes in ["16384", "65536"] {
        let program = programs.started_by(ARM64, &[EMULATOR, "-p", bytes, "-L", CURRENT_ARM64_SYSTEM])?;
        let show_start = [("LD_SHOW_AUXV", "1".to_owned())];
        let start = tool::run_with(WITHIN, &show_start, &program.to_string_lossy(), &["--version"]).await?;
        assert!(start.lines().any(|line| line.starts_with("AT_PAGESZ") && line.ends_with(bytes)), "{start}");

        check_single_node(&program).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_folder_moves_from_amd64_to_arm64_and_back() -> Result<()> {
    let Some(programs) = Programs::unpack_or_skip().await? else { return Ok(()) };
    let native = programs.file(AMD64);
    let mut cluster = Cluster::create(Machines::loopback(&["eu"]), options(&native)).await?;
    let mut pushed = Vec::new();

    // Each start turns the log of RocksDB into tables, so each processor reads both of the other.
    for program in [&native, &programs.emulated()?, &native] {
        for _ in 0..2 {
            cluster.kill(0).await?;
            cluster.replace_program(0, program);
            cluster.restart(0)?;
            cluster.wait_writable(0).await?;

            let tag = format!("v{}", pushed.len());
            let image = Image::seeded(pushed.len() as u64, &[1 << 20, 1_000]);
            cluster.registry(0).push(REPO, &tag, &image).await?;
            pushed.push((tag, image));

            for (tag, image) in &pushed {
                cluster.registry(0).pull_and_compare(REPO, tag, image).await?;
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_arm64_joins_two_on_amd64_and_has_the_same_state() -> Result<()> {
    const ARM64_NODE: usize = 2;
    let Some(programs) = Programs::unpack_or_skip().await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let options = options(&programs.file(AMD64)).with_master_key(&key);
    let mut cluster = Cluster::create(Machines::loopback(&["eu", "us", "ap"]), options).await?;
    cluster.replace_program(ARM64_NODE, &programs.emulated()?);
    cluster.join(&["us", "ap"]).await?;
    cluster.set_encryption("all").await?;
    limit_links(&cluster).await?;

    // The node on arm64 rebuilds the second version from a delta, and computes that of the third.
    let images = [1, 2, 3].map(|number| version(number, 1));
    for (index, (image, pushed_at)) in images.iter().zip([0, 0, ARM64_NODE]).enumerate() {
        let tag = format!("v{index}");
        cluster.registry(pushed_at).push(REPO, &tag, image).await?;
        wait_copies(&cluster, &tag).await?;
        for node in cluster.running() {
            cluster.registry(node).pull_and_compare(REPO, &tag, image).await?;
        }
    }

    for node in [0, ARM64_NODE] {
        assert_eq!(cluster.metrics(node).await?.sum_with(OUTCOMES, r#"outcome="used""#), 1.0, "node {node}");
    }
    check_encrypted(&cluster, &Samples::of(&images))?;
    state_hash::wait_until_equal(&cluster).await.map(drop)
}
