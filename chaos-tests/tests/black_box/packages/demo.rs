//! The demo on systems that have only a package, and no checkout.

use super::{VERSION, image_archive, install, requirements};
use portolan_test_kit::Result;
use portolan_test_kit::installed::DebianMachine;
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
async fn the_image_runs_the_demo_without_options() -> Result<()> {
    let Some((packages, _)) = requirements("the_image_runs_the_demo_without_options") else { return Ok(()) };
    let podman = Podman::new()?;
    podman.command(&["load", "--quiet", "--input", &packages.join(image_archive()).to_string_lossy()]).await?;
    let output = podman.run(&["--rm", &format!("portolan:{VERSION}"), "dev", "--demo"]).await?;
    assert!(output.contains(SUCCESS), "{output}");
    Ok(())
}
