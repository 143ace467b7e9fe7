//! What operators and users of the chart do after its installation.

use super::installation::{CHART, Installation, WITHIN, registry};
use crate::scanning::fixtures::{DATABASE, TRIVY_IMAGE, check_installation, database, vulnerable, write_trivy_image};
use portolan_test_kit::client::Registry;
use portolan_test_kit::{Error, Result, wait};
use serde_json::json;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Lets the kubelet pull an image of the registry with a pull secret.
pub(super) async fn run_pod(installation: &Installation, name: &str) -> Result<()> {
    let (user, password) = installation.login.split_once(':').unwrap_or_default();
    let kubernetes = &installation.kubernetes;
    // The command of `docs/clients.md`.
    let login = [
        format!("--docker-server={}", registry()),
        format!("--docker-username={user}"),
        format!("--docker-password={password}"),
    ];
    let [server, user, password] = login.each_ref().map(String::as_str);
    kubernetes.kubectl(&["create", "secret", "docker-registry", "portolan", server, user, password]).await?;
    kubernetes
        .create(&[json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "app"},
            "spec": {
                "automountServiceAccountToken": false,
                "serviceAccountName": "default",
                "terminationGracePeriodSeconds": 0,
                "imagePullSecrets": [{"name": "portolan"}],
                "containers": [{"name": "app", "image": format!("{}/{name}", registry())}],
            },
        })])
        .await?;
    kubernetes.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod/app"]).await.map(drop)
}

/// Lets the API server check the objects that configure containerd. Their pods would change this machine.
pub(super) async fn check_mirror_objects(installation: &Installation) -> Result<()> {
    let objects = installation.portolan(&["client-config", "kubernetes", "--name", &registry()]).await?;
    let kubernetes = &installation.kubernetes;
    std::fs::write(kubernetes.home().path().join("mirrors.yaml"), objects)?;
    let apply = ["apply", "--dry-run=server", "--validate=strict", "--filename", "mirrors.yaml"];
    let output = kubernetes.kubectl(&apply).await?;
    assert!(output.contains("daemonset.apps/portolan-mirrors-eu-west created"), "{output}");
    Ok(())
}

/// The ids of the pods of all regions.
async fn pods(installation: &Installation) -> Result<Vec<String>> {
    let select = ["get", "pods", "--selector", "app.kubernetes.io/instance=portolan"];
    let ids = ["--output", "jsonpath={.items[*].metadata.uid}"];
    let output = installation.kubernetes.kubectl(&[&select[..], &ids].concat()).await?;
    Ok(output.split_whitespace().map(str::to_owned).collect())
}

/// Changes a setting, which restarts the pods of all regions, while clients pull. Wrong values change nothing.
pub(super) async fn change_settings(installation: &Installation, image: &str) -> Result<()> {
    let upgrade = ["upgrade", "portolan", CHART, "--values", "values.json", "--wait", "--timeout", "5m", "--set"];
    let upgrade = async |option: &str| installation.kubernetes.helm(&[&upgrade[..], &[option]].concat()).await;
    let before = pods(installation).await?;
    // Helm itself refuses the first one. For the second one, the new version of the node has to check its settings.
    for (wrong, reason) in
        [("profile=moon", "/profile"), ("settings.storage\\.reserve_byts=10GiB", "did you mean reserve_bytes?")]
    {
        let Err(error) = upgrade(wrong).await else { return Err(format!("it accepts {wrong}").into()) };
        assert!(error.to_string().contains(reason), "{wrong}: {error}");
    }
    assert_eq!(pods(installation).await?, before, "wrong values restart pods");

    let done = AtomicBool::new(false);
    let upgrading = async {
        upgrade("settings.limits\\.page_entries=5000").await?;
        done.store(true, Ordering::Relaxed);
        Ok(())
    };
    let pulling = async {
        let mut pulls = 0;
        while !done.load(Ordering::Relaxed) {
            installation.pull(image).await?;
            pulls += 1;
        }
        Ok::<_, Error>(pulls)
    };
    let ((), pulls) = tokio::try_join!(upgrading, pulling)?;
    eprintln!("{pulls} pulls during the restart of all pods");
    let after = pods(installation).await?;
    assert!(after.len() == before.len() && after.iter().all(|pod| !before.contains(pod)), "{before:?} {after:?}");
    Ok(())
}

/// A pod loses its volume. It waits until an operator confirms the loss, and then joins.
pub(super) async fn replace_lost_volume(installation: &Installation) -> Result<()> {
    const POD: &str = "portolan-ap-south-0";
    let kubernetes = &installation.kubernetes;
    kubernetes.kubectl(&["delete", "pvc", &format!("data-{POD}"), "--wait=false"]).await?;
    kubernetes.kubectl(&["delete", "pod", POD, "--grace-period=1"]).await?;
    wait::until("the reason why the pod is not ready", WITHIN, async || {
        // A pod that was created while the old claim still existed has none.
        if kubernetes.kubectl(&["get", "pvc", &format!("data-{POD}")]).await.is_err() {
            kubernetes.kubectl(&["delete", "pod", POD, "--grace-period=1"]).await.map_err(|error| error.to_string())?;
        }
        let address = ["get", "pod", POD, "--output", "jsonpath={.status.podIP}:9100"];
        let address = kubernetes.kubectl(&address).await.map_err(|error| error.to_string())?;
        let ready = Registry::new(&address, Duration::from_secs(5)).get("/readyz").await;
        let reason = ready.map_err(|error| error.to_string())?.text().await.map_err(|error| error.to_string())?;
        if reason.contains(&format!("portolan cluster remove {POD} --lost")) { Ok(()) } else { Err(reason) }
    })
    .await?;
    // The cluster refuses until it has noticed that the old node is down.
    wait::until("the removal of the lost node", WITHIN, async || {
        let remove = installation.portolan(&["cluster", "remove", POD, "--lost", "--yes"]).await;
        remove.map_err(|error| error.to_string())
    })
    .await?;
    let status = ["rollout", "status", "statefulset/portolan-ap-south", "--timeout=120s"];
    kubernetes.kubectl(&status).await.map(drop)
}

/// Adds Trivy to all pods with one value, and scans an image.
pub(super) async fn scan(installation: &Installation, trivy: &Path) -> Result<()> {
    let kubernetes = &installation.kubernetes;
    kubernetes.import(&write_trivy_image(trivy, kubernetes.home().path()).await?).await?;
    installation.push(DATABASE, &database(1)?).await?;
    installation.push("team/scanned:v1", &vulnerable()?).await?;
    let value = format!("scan.image={TRIVY_IMAGE}");
    kubernetes
        .helm(&["upgrade", "portolan", CHART, "--reuse-values", "--wait", "--timeout", "5m", "--set", &value])
        .await?;
    check_installation(async |arguments| installation.portolan(arguments).await).await
}
