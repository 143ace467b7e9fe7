//! The tokens with which pods sign in, as `docs/sign-in.md` describes them.

use portolan_test_kit::kubernetes::Kubernetes;
use portolan_test_kit::{Result, wait};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/sign-in.md");

/// The kubelet gets a token for the running pod `app` only with the objects on the page.
pub(super) async fn check(kubernetes: &Kubernetes) -> Result<()> {
    let uid = kubernetes.kubectl(&["get", "pod/app", "--output=jsonpath={.metadata.uid}"]).await?;
    let create = ["--kubeconfig=kubelet.kubeconfig", "create", "token", "default", "--audience=portolan"];
    let request =
        [&create[..], &["--bound-object-kind=Pod", "--bound-object-name=app", "--bound-object-uid", uid.trim()]]
            .concat();
    let token = async || kubernetes.kubectl(&request).await.map(drop).map_err(|error| error.to_string());
    let refused = token().await;
    assert!(refused.as_ref().is_err_and(|error| error.contains("forbidden")), "{refused:?}");

    let mut blocks = PAGE.split("```").filter_map(|block| block.strip_prefix("text\n"));
    let objects = blocks.find(|block| block.starts_with("apiVersion: rbac")).ok_or("the page has no role")?;
    std::fs::write(kubernetes.home().path().join("roles.yaml"), objects)?;
    kubernetes.kubectl(&["apply", "--validate=strict", "--filename=roles.yaml"]).await?;
    wait::until("a token for the registry", Duration::from_secs(60), token).await
}
