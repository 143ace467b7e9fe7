//! The demo on systems that have only a package, and no checkout.

use super::{ARCHITECTURE, VERSION, image_archive, install, requirements};
use portolan_test_kit::Result;
use portolan_test_kit::installed::{DebianMachine, PACKAGES};
use portolan_test_kit::podman::Podman;

const SUCCESS: &str = "Every pull returned the pushed image, bit for bit";

#[tokio::test]
async fn the_debian_package_runs_the_demo_without_root() -> Result<()> {
    let Some((packages, debian)) = requirements("the_debian_package_runs_the_demo_without_root") else { return Ok(()) };
    let machine = DebianMachine::boot("laptop", &debian, &packages).await?;
    install(&machine).await?;
    let output = machine.shell("cd /tmp && runuser -u nobody -- portolan dev --demo").await?;
    assert!(output.contains(SUCCESS), "{output}");
    Ok(())
}

#[tokio::test]
async fn the_tarball_runs_the_demo_without_an_installation() -> Result<()> {
    let Some((packages, debian)) = requirements("the_tarball_runs_the_demo_without_an_installation") else {
        return Ok(());
    };
    let machine = DebianMachine::boot("laptop", &debian, &packages).await?;
    let name = format!("portolan-{VERSION}-linux-{ARCHITECTURE}");
    let steps = format!("cd /tmp && tar -xzf {PACKAGES}/{name}.tar.gz && {name}/bin/portolan dev --demo");

    let output = machine.run(&["runuser", "-u", "nobody", "--", "sh", "-c", &steps]).await?;

    assert!(output.contains(SUCCESS), "{output}");
    Ok(())
}

#[tokio::test]
async fn the_image_runs_the_demo_without_options() -> Result<()> {
    let Some((packages, _)) = requirements("the_image_runs_the_demo_without_options") else { return Ok(()) };
    let podman = Podman::new()?;
    podman.command(&["load", "--quiet", "--input", &packages.join(image_archive()).to_string_lossy()]).await?;
    let output = podman.run(&["--rm", &format!("portolan:{VERSION}"), "dev", "--demo"]).await?;
    assert!(output.contains(SUCCESS), "{output}");
    Ok(())
}
