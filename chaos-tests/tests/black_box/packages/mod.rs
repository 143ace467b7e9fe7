//! Installs Portolan as its users do: the Debian package on machines with systemd, and the image in containers. All of
//! them share the network of their test, and use the default ports if they can.

mod demo;
mod image;
mod service;
mod upgrade;

use crate::pages::markdown::read;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::{DebianMachine, PACKAGES, debian_or_skip, packages_or_skip};
use portolan_test_kit::{Result, tool, wait};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
/// Time limit for packing a program.
const PACKED_WITHIN: Duration = Duration::from_secs(600);
/// Default address for clients.
pub(crate) const PUBLIC: &str = "127.0.0.1:5000";
const REPO: &str = "team/app";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The folders of the packages and of a Debian system, if this machine can run such systems. If not, prints that the
/// test is skipped.
pub(crate) fn requirements(test: &str) -> Option<(PathBuf, PathBuf)> {
    if !tool::installed_or_skip("podman", test) || !tool::root_or_skip(test) {
        return None;
    }
    packages_or_skip(test).zip(debian_or_skip(test))
}

/// Name of the Debian package. `suffix` is that of its version.
fn debian_package(suffix: &str) -> String {
    format!("portolan_{VERSION}{suffix}_{ARCHITECTURE}.deb")
}

/// Name of the archive with the image.
pub(crate) fn image_archive() -> String {
    format!("portolan-{VERSION}-linux-{ARCHITECTURE}.oci.tar")
}

/// Settings with which a node stops without a pause for load balancers, and gets its vote soon.
pub(crate) const QUICK: &str = "PORTOLAN_LIMITS_LEAVE_MS=0\nPORTOLAN_CLUSTER_PROMOTE_AFTER_MS=1000";

/// Creates a cluster. The machine has only a loopback interface, so its address for other nodes cannot be determined.
pub(crate) const INIT: [&str; 5] = ["portolan", "cluster", "init", "--peer-address", "127.0.0.1:7000"];

/// Installs the Debian package.
async fn install(machine: &DebianMachine) -> Result<()> {
    machine.run(&["apt-get", "install", "--yes", &format!("{PACKAGES}/{}", debian_package(""))]).await?;
    machine.shell(&format!("echo '{QUICK}' >>/etc/default/portolan")).await.map(drop)
}

/// Packs the program under test once more.
async fn pack(output: &Path, arguments: &[&str]) -> Result<()> {
    pack_program(&binary(), output, arguments).await
}

pub(crate) async fn pack_program(program: &Path, output: &Path, arguments: &[&str]) -> Result<()> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/package.sh");
    let [program, output] = [program, output].map(|path| path.display().to_string());
    let options = ["--binary", &program, "--output", &output];
    tool::run(PACKED_WITHIN, script, &[&options, arguments].concat()).await.map(drop)
}

/// Pushes an image as soon as the node at `address` accepts it.
pub(crate) async fn push_when_ready(address: &str) -> Result<Image> {
    let (registry, pushed) = (Registry::new(address, WITHIN), Image::seeded(1, &[200_000]));
    wait::until("a push", WITHIN, async || registry.push(REPO, "v1", &pushed).await.map_err(|error| error.to_string()))
        .await?;
    Ok(pushed)
}

#[test]
fn the_page_about_the_installation_names_the_packages() -> Result<()> {
    let Some(packages) = packages_or_skip("the_page_about_the_installation_names_the_packages") else { return Ok(()) };
    let page = read("docs/install.md")?;
    for file in [debian_package(""), format!("portolan-{VERSION}-linux-{ARCHITECTURE}.tar.gz"), image_archive()] {
        assert!(packages.join(&file).exists() && page.contains(&file.replace(ARCHITECTURE, "amd64")), "{file}");
    }
    Ok(())
}

#[test]
fn the_compose_file_and_the_chart_use_the_image_of_this_version() -> Result<()> {
    for (file, text) in [
        ("deploy/compose.yaml", format!("image: ${{PORTOLAN_IMAGE:-portolan:{VERSION}}}\n")),
        ("deploy/chart/Chart.yaml", format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")),
    ] {
        assert!(read(file)?.contains(&text), "{file} lacks {text:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_program_that_needs_a_newer_library_than_debians_is_not_packed() -> Result<()> {
    if packages_or_skip("a_program_that_needs_a_newer_library_than_debians_is_not_packed").is_none() {
        return Ok(());
    }

    // The program starts on this machine, because it finds its own library.
    let build = r#"
        set -e
        cd "$0"
        echo 'int newer(void) { return 0; }' >library.c
        echo 'GLIBCXX_99 { newer; };' >versions
        cc -shared -fPIC -Wl,-soname,libstdc++.so.6,--version-script=versions -o libstdc++.so.6 library.c
        echo 'int newer(void); int main(void) { return newer(); }' >program.c
        cc -Wl,--enable-new-dtags,-rpath,"$0" -o program program.c libstdc++.so.6
        ./program"#;
    let folder = tempfile::tempdir()?;
    tool::run(WITHIN, "sh", &["-c", build, &folder.path().display().to_string()]).await?;

    let packed = pack_program(&folder.path().join("program"), &folder.path().join("packages"), &["debian"]).await;

    let error = packed.err().ok_or("the program was packed")?.to_string();
    assert!(error.contains("GLIBCXX_99") && error.contains("does not start with Debian's libraries"), "{error}");
    Ok(())
}

#[tokio::test]
async fn packages_of_the_same_program_have_the_same_bytes() -> Result<()> {
    let Some(packages) = packages_or_skip("packages_of_the_same_program_have_the_same_bytes") else { return Ok(()) };
    let other = tempfile::tempdir()?;
    pack(other.path(), &["debian", "image"]).await?;
    let sums = |folder: &Path| std::fs::read_to_string(folder.join("SHA256SUMS"));
    let (expected, found) = (sums(&packages)?, sums(other.path())?);
    assert_eq!(found.lines().count(), 3, "two packages and the list of components: {found}");
    for line in found.lines() {
        assert!(expected.contains(line), "{line}\n{expected}");
    }
    Ok(())
}
