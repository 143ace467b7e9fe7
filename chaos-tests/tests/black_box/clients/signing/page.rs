//! The commands of `docs/signing.md`, and what docker shows of a refusal.

use crate::clients::docker::start_engine;
use crate::clients::shared::busybox;
use crate::clients::upstreams::origin::assert_fails;
use crate::pages::markdown::{blocks, read};
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::{Result, tool};

const PAGE: &str = "docs/signing.md";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_leads_to_a_gate_whose_refusal_docker_explains() -> Result<()> {
    const NAME: &str = "the_page_leads_to_a_gate_whose_refusal_docker_explains";
    if !(["cosign", "dockerd"].iter().all(|program| tool::installed_or_skip(program, NAME)) && tool::root_or_skip(NAME))
    {
        return Ok(());
    }
    let (mut cluster, engine) = (Cluster::start(Options::patient()).await?, start_engine("{}").await?);
    let node = &cluster.nodes()[0];
    let host = format!("localhost:{}", node.registry.rsplit(':').next().unwrap_or_default());
    let setup = format!(
        "export DOCKER_HOST=unix://$HOME/socket PORTOLAN_SERVER={host} PORTOLAN_ADMIN_TOKEN_FILE={}/admin.token\n\
         portolan() {{ {} \"$@\"; }}",
        node.data.display(),
        binary().display()
    );
    let shell = async |script: &str| {
        engine.home().run("bash", &["-ec", &format!("{setup}\n{}", script.replace("localhost:5001", &host))]).await
    };
    std::fs::write(engine.home().path().join("root.tar"), &busybox("amd64").await?.layers[0].bytes)?;
    shell("docker import root.tar busybox; docker import --change 'ENV V=2' root.tar localhost:5001/prod/app:v2")
        .await?;
    for block in blocks(PAGE, &read(PAGE)?).into_iter().filter(|block| block.language == "sh") {
        shell(&block.text).await.map_err(|error| format!("{}: {error}", block.place))?;
    }

    let push = "docker push localhost:5001/prod/app:v2";
    let refusal = shell(push).await.err().ok_or("the gate has let an unsigned image pass")?.to_string();
    assert!(
        refusal.contains("gate \"prod\" refuses prod/app:v2") && refusal.contains(", then push again"),
        "{refusal}"
    );
    let name = refusal.split([' ', ',']).find(|word| word.starts_with("prod/app@")).ok_or("no advice")?;
    let sign = "cosign sign --key cosign.key --signing-config services.json --trusted-root root.json";
    shell(&format!("{sign} localhost:5001/{name}; {push}")).await?;
    shell("portolan image quarantine prod/app:v2 --reason malware --yes").await?;
    assert_fails(shell("docker pull localhost:5001/prod/app:v2").await, "is quarantined: malware");
    engine.stop().await?;
    cluster.stop().await?;
    Ok(())
}
