//! The objects of the chart, as the API server judges them.

use super::installation::CHART;
use portolan_test_kit::kubernetes::Kubernetes;
use portolan_test_kit::{Result, wait};
use serde_json::json;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

/// Every option of the chart. Without quotes, YAML takes `no` for a truth value, and `*` for a reference.
const ALL: [&str; 16] = [
    "regions[0].name=no,regions[0].replicas=1",
    "secret.existing=portolan",
    "tls.existingSecret=registry,encryption.existingSecret=master",
    "tls.names={*.example.org}",
    "ingress.enabled=true,ingress.host=*.example.org,ingress.className=nginx,ingress.tlsSecret=registry",
    "serviceMonitor.enabled=true",
    "service.type=LoadBalancer",
    "peers.seeds={eu.example.org:7000},peers.address=$(POD_NAME).eu.example.org:7000",
    "settings.storage\\.reserve_bytes=10GiB",
    "environment.RUST_LOG=debug",
    "serviceAccount.create=true,serviceAccount.annotations.role=backup,priorityClassName=high",
    "commonLabels.team=platform,podLabels.tier=registry,podAnnotations.note=text",
    "podSecurityContext.runAsUser=null,securityContext.readOnlyRootFilesystem=false",
    "extraVolumes[0].name=ca,extraVolumes[0].secret.secretName=ca,extraEnv[0].name=EXTRA,extraEnv[0].value=x",
    "extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/etc/ca",
    "initContainers[0].name=prepare,initContainers[0].image=tool",
];

/// Texts in the objects for these options, and their number. Pods are those of a node and of the Job.
const RENDERED: [(&str, usize); 15] = [
    ("jobLabel: app.kubernetes.io/name", 1),
    ("limits: {cpu:", 1),
    ("proxy-request-buffering: \"off\"", 1),
    ("serviceAccountName:", 1),
    ("priorityClassName:", 2),
    ("tier: registry", 2),
    ("note: text", 2),
    ("runAsUser", 0),
    ("readOnlyRootFilesystem: false", 2),
    ("name: EXTRA", 2),
    ("mountPath: /etc/ca", 2),
    ("name: prepare", 2),
    ("secretName: \"master\"", 2),
    ("mountPath: /etc/portolan/encryption,", 2),
    ("/etc/portolan/encryption/master-key", 2),
];

/// Values that the chart refuses, with a part of the message.
const INVALID: [(&str, &str); 10] = [
    ("regions={}", "/regions"),
    ("auth.mode=off", "/auth/mode"),
    ("storage.size=100K", "/storage/size"),
    ("settings.colour\\.depth=1", "colour.depth"),
    ("settings.ops\\.listen=0.0.0.0:9101", "/settings/ops.listen"),
    ("replicas=3", "additional properties"),
    ("service.nodePort=30500", "service.nodePort requires"),
    ("tls.existingSecret=registry", "tls.names must list"),
    ("ingress.enabled=true", "ingress.host must be"),
    ("regions[0].name=a,regions[0].replicas=1,regions[1].name=a,regions[1].replicas=1", "two regions have the name a"),
];

/// Lets the API server check all objects of the chart, and the chart check wrong values.
pub(super) async fn check(kubernetes: &Kubernetes) -> Result<()> {
    // The Prometheus operator brings this type.
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    kubernetes
        .create(&[json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
            "spec": {
                "group": "monitoring.coreos.com",
                "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
                "scope": "Namespaced",
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        })])
        .await?;
    let options = ALL.iter().flat_map(|&option| ["--set", option]);
    let template: Vec<&str> = ["template", "portolan", CHART].into_iter().chain(options).collect();
    let objects = kubernetes.helm(&template).await?;
    for (text, count) in RENDERED {
        assert_eq!(objects.matches(text).count(), count, "{text} in {objects}");
    }
    std::fs::write(kubernetes.home().path().join("chart.yaml"), objects)?;
    // As Argo CD renders it: each time, the secret would be another one.
    let offline = kubernetes.helm(&["template", "portolan", CHART, "--api-versions", "v1/Secret"]).await;
    assert!(offline.is_err_and(|error| error.to_string().contains("set secret.existing")));
    // The server needs a moment to learn the new type.
    wait::until("valid objects", WITHIN, async || {
        let apply = ["apply", "--dry-run=server", "--validate=strict", "--filename", "chart.yaml"];
        kubernetes.kubectl(&apply).await.map_err(|error| error.to_string())
    })
    .await?;
    for (option, message) in INVALID {
        let template = ["template", "portolan", CHART, "--set", "secret.existing=portolan", "--set", option];
        let Err(error) = kubernetes.helm(&template).await else { return Err(format!("it accepts {option}").into()) };
        assert!(error.to_string().contains(message), "{option}: {error}");
    }
    // `null` removes the settings of other values. The Ingress has to know the protocol of the nodes.
    let plain = "secret.existing=portolan,settings=null,tls.enabled=false,ingress.enabled=true,ingress.host=a.example";
    let objects = kubernetes.helm(&["template", "portolan", CHART, "--set", plain]).await?;
    for annotation in ["/backend-protocol: HTTP\n", "/service-upstream: \"true\"\n"] {
        assert!(objects.contains(annotation), "{objects}");
    }
    // The settings of a region override the common ones, also with `false`.
    let own = "secret.existing=portolan,settings.public\\.plain_http=true,regions[0].name=a,regions[0].replicas=1,\
               regions[0].settings.public\\.plain_http=false";
    let objects = kubernetes.helm(&["template", "portolan", CHART, "--set", own]).await?;
    assert!(objects.contains("name: PORTOLAN_PUBLIC_PLAIN_HTTP\n              value: \"false\"\n"), "{objects}");
    kubernetes.helm(&["lint", "--strict", CHART]).await.map(drop)
}
