//! The packages of `deploy/package.sh --target all`, on an amd64 machine that emulates arm64.

mod image;
mod nodes;
mod rpm;

use crate::packages::{VERSION, pack_program};
use crate::pages::markdown::read;
use portolan_test_kit::installed::packages_or_skip;
use portolan_test_kit::{Result, tool};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time limit for each step, in emulation and on a busy machine.
const WITHIN: Duration = Duration::from_secs(120);
const REPO: &str = "team/app";
const EMULATOR: &str = "/usr/bin/qemu-aarch64-static";

/// The names of a processor.
#[derive(Clone, Copy)]
struct Architecture {
    debian: &'static str,
    linux: &'static str,
}

const AMD64: Architecture = Architecture { debian: "amd64", linux: "x86_64" };
const ARM64: Architecture = Architecture { debian: "arm64", linux: "aarch64" };

impl Architecture {
    fn tarball(self) -> String {
        format!("portolan-{VERSION}-linux-{}.tar.gz", self.debian)
    }

    fn debian_package(self) -> String {
        format!("portolan_{VERSION}_{}.deb", self.debian)
    }

    fn rpm(self) -> String {
        format!("portolan-{VERSION}-1.{}.rpm", self.linux)
    }
}

/// Name of the archive with the image for both architectures.
fn image_archive() -> String {
    format!("portolan-{VERSION}.oci.tar")
}

/// Runs a line of shell in a folder, and returns its output. It fails if any command of a pipe does.
async fn shell(folder: &Path, line: &str) -> Result<String> {
    tool::run_in(WITHIN, Some(folder), "bash", &["-o", "pipefail", "-c", line]).await
}

#[tokio::test]
async fn each_package_has_a_checksum_and_a_row_in_the_manual() -> Result<()> {
    let Some(packages) = packages_or_skip("platforms") else { return Ok(()) };
    let checked = shell(&packages, "sha256sum --check SHA256SUMS").await?;
    let page = read("docs/install.md")?;

    for file in [AMD64.tarball(), AMD64.debian_package(), AMD64.rpm(), image_archive()] {
        assert!(checked.contains(&format!("{file}: OK")) && page.contains(&file), "{file}");
    }
    for file in [ARM64.tarball(), ARM64.debian_package(), ARM64.rpm()] {
        assert!(checked.contains(&format!("{file}: OK")), "{file}");
    }
    Ok(())
}

#[tokio::test]
async fn all_packages_of_an_architecture_have_one_program_and_need_only_the_old_glibc() -> Result<()> {
    let Some(packages) = packages_or_skip("platforms") else { return Ok(()) };

    for architecture in [AMD64, ARM64] {
        let [tarball, debian, rpm] = [architecture.tarball(), architecture.debian_package(), architecture.rpm()];
        let digest_in = async |archive: String| {
            shell(&packages, &format!("{archive} | tar -xO --wildcards '*/bin/portolan' | sha256sum")).await
        };
        let program = digest_in(format!("zcat {tarball}")).await?;
        assert_eq!(digest_in(format!("dpkg-deb --fsys-tarfile {debian}")).await?, program);
        assert_eq!(digest_in(format!("rpm2archive - <{rpm} | zcat")).await?, program);

        let fields = shell(&packages, &format!("dpkg-deb --field {debian} Architecture Depends")).await?;
        assert_eq!(fields, format!("Architecture: {}\nDepends: libc6 (>= 2.28), adduser\n", architecture.debian));

        let required = shell(&packages, &format!("rpm --query --package --requires {rpm}")).await?;
        let newest = shell(&packages, &format!("grep -o 'GLIBC_[0-9.]*' <<<'{required}' | sort -V | tail -1")).await?;
        assert!(newest == "GLIBC_2.28\n" && !required.contains("libstdc++"), "{required}");

        let documents = shell(&packages, &format!("tar -xzOf {tarball} --wildcards '*/sbom.cdx.json'")).await?;
        let licenses = shell(&packages, &format!("tar -xzOf {tarball} --wildcards '*/third-party*' | zcat")).await?;
        assert!(documents.contains(r#""name": "libc++""#) && licenses.contains("\nlibc++ "));
    }
    Ok(())
}

#[tokio::test]
async fn a_given_program_is_packed_according_to_its_own_architecture_and_libraries() -> Result<()> {
    let Some(packages) = packages_or_skip("platforms") else { return Ok(()) };
    let work = tempfile::tempdir()?;
    let unpack = async |architecture: Architecture| -> Result<PathBuf> {
        shell(work.path(), &format!("tar -xzf '{}'", packages.join(architecture.tarball()).display())).await?;
        Ok(work.path().join(format!("portolan-{VERSION}-linux-{}/bin/portolan", architecture.debian)))
    };

    let Err(refused) = pack_program(&unpack(ARM64).await?, work.path(), &[]).await else {
        return Err("a program for arm64 is packed for amd64".into());
    };
    assert!(refused.to_string().contains("--target aarch64-unknown-linux-gnu"), "{refused}");

    // The output folder has the unpacked tarballs, and a kind is named twice.
    pack_program(&unpack(AMD64).await?, work.path(), &["debian", "debian"]).await?;
    let required = shell(work.path(), &format!("dpkg-deb --field {} Depends", AMD64.debian_package())).await?;
    assert_eq!(required, "libc6 (>= 2.28), adduser\n");
    shell(work.path(), "sha256sum --check SHA256SUMS && grep -q libc++abi ./*.cdx.json").await.map(drop)
}

#[tokio::test]
async fn actionlint_accepts_the_release_workflow() -> Result<()> {
    if !tool::installed_or_skip("actionlint", "actionlint_accepts_the_release_workflow") {
        return Ok(());
    }
    let workflow = concat!(env!("CARGO_MANIFEST_DIR"), "/../.github/workflows/release.yml");
    tool::run(WITHIN, "actionlint", &[workflow]).await.map(drop)
}
