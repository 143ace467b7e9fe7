//! The tokens with which pods sign in, as `docs/sign-in.md` describes them.

use portolan_test_kit::kubernetes::{CredentialPlugin, Kubernetes};
use portolan_test_kit::{Result, wait};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/sign-in.md");

fn block(beginning: &str) -> Result<&'static str> {
    let mut blocks = PAGE.split("```").filter_map(|block| Some(block.split_once('\n')?.1));
    Ok(blocks.find(|block| block.starts_with(beginning)).ok_or_else(|| format!("the page lacks {beginning}"))?)
}

pub(super) fn plugin(registry: &str) -> Result<CredentialPlugin> {
    let config = block("apiVersion: kubelet")?.replace("registry.example.org", &format!("'{registry}'"));
    Ok(CredentialPlugin { name: "portolan-login", script: block("#!/bin/sh")?, config })
}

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

    std::fs::write(kubernetes.home().path().join("roles.yaml"), block("apiVersion: rbac")?)?;
    kubernetes.kubectl(&["apply", "--validate=strict", "--filename=roles.yaml"]).await?;
    wait::until("a token for the registry", Duration::from_secs(60), token).await
}

/// After the commands on the page, a pod without a pull secret gets a private image.
pub(super) async fn pull(kubernetes: &Kubernetes, image: &str) -> Result<()> {
    let issuer = "$(kubectl get --raw /.well-known/openid-configuration | jq -r .issuer)";
    let commands =
        block("kubectl get --raw")?.replace("ISSUER", issuer).replace("--keys keys.json", "--keys /dev/stdin");
    let script = format!(
        "portolan() {{ kubectl exec -i statefulset/portolan-eu-west -- portolan \"$@\" <keys.json; }}
        kubectl create namespace shop
        kubectl -n shop wait --for=create --timeout=60s serviceaccount/default
        {commands}
        kubectl -n shop run app --image={image} --image-pull-policy=Always \
            --overrides='{{\"spec\": {{\"serviceAccountName\": \"default\", \"automountServiceAccountToken\": false}}}}'
        kubectl -n shop wait --for=condition=Ready --timeout=90s pod/app || ! kubectl -n shop describe pod/app >&2"
    );
    kubernetes.shell(&script).await.map(drop)
}
