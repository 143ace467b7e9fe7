//! A single trace covers a request across all processes.

use portolan_oci::Digest;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options, PATIENT};
use portolan_test_kit::image::{Image, MANIFEST};
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::otlp::{Collector, Span};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::header::CONTENT_TYPE;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const REPO: &str = "traces/app";
const WITHIN: Duration = Duration::from_secs(30);

/// `span@node < parent@node`. A root span, and a span whose parent is outside of the cluster, have no parent here.
type Shape = BTreeSet<String>;

/// The shape of a trace.
fn shape_of(spans: &[Span], trace: &str) -> Shape {
    let spans: Vec<&Span> = spans.iter().filter(|span| span.trace == trace).collect();
    let span_name = |span: &Span| format!("{}@{}", span.name, span.node);
    let line = |span: &&Span| match spans.iter().find(|parent| parent.id == span.parent) {
        Some(parent) => format!("{} < {}", span_name(span), span_name(parent)),
        None => span_name(span),
    };
    spans.iter().map(line).collect()
}

/// The span of the request for a path.
fn request<'a>(spans: &'a [Span], method: &str, path: &str) -> Option<&'a Span> {
    let is = |span: &Span, key: &str, value: &str| span.attributes.get(key).is_some_and(|found| found == value);
    let is_match = |span: &&Span| is(span, "http.request.method", method) && is(span, "url.path", path);
    spans.iter().filter(|span| span.name == "request").find(is_match)
}

/// Waits until the trace of a request has this shape, and returns its spans.
async fn wait_for_shape(collector: &Collector, method: &str, path: &str, want: &[String]) -> Result<Vec<Span>> {
    let want: Shape = want.iter().cloned().collect();
    wait::until(&format!("the trace of {method} {path}"), WITHIN, async || {
        let spans = collector.spans();
        let Some(request) = request(&spans, method, path) else { return Err("not received yet".to_owned()) };
        let shape = shape_of(&spans, &request.trace);
        if shape != want {
            let missing: Vec<_> = want.difference(&shape).collect();
            let unexpected: Vec<_> = shape.difference(&want).collect();
            return Err(format!("missing {missing:#?}, unexpected {unexpected:#?}"));
        }
        let trace = request.trace.clone();
        Ok(spans.into_iter().filter(|span| span.trace == trace).collect())
    })
    .await
}

fn find_span<'a>(spans: &'a [Span], name: &str, node: &str) -> &'a Span {
    spans.iter().find(|span| span.name == name && span.node == node).expect("it is part of the shape")
}

async fn require_one_copy(cluster: &Cluster, at: usize) -> Result<()> {
    cluster.set_repos(at, REPO, &json!({"ack": {"regions": 1, "copies": 1}})).await
}

async fn push_blobs(registry: &Registry, image: &Image) -> Result<()> {
    for blob in image.blobs() {
        registry.push_blob(REPO, blob).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_a_follower_is_one_trace_across_all_voters() -> Result<()> {
    let collector = Collector::start().await?;
    let mut environment = collector.environment("grpc");
    environment.push((PATIENT.0, PATIENT.1.to_owned()));
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let image = Image::seeded(1, &[10_000]);
    let leader = cluster.leader().await?;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // Otherwise the trace would sometimes include a wait for the copies in a second region.
    require_one_copy(&cluster, follower).await?;

    let registry = cluster.registry(follower);
    push_blobs(&registry, &image).await?;
    registry.push_manifest(REPO, "v1", MANIFEST, &image.manifest).await?;
    let name = |node: usize| cluster.nodes()[node].name.clone();
    let (f, l, o) = (name(follower), name(leader), name(other));
    let want = [
        format!("request@{f}"),
        format!("propose@{f} < request@{f}"),
        format!("forward@{f} < propose@{f}"),
        format!("call@{f} < forward@{f}"),
        format!("answer@{l} < call@{f}"),
        format!("append@{l} < answer@{l}"),
        format!("append@{f} < answer@{l}"),
        format!("append@{o} < answer@{l}"),
        format!("apply@{l} < answer@{l}"),
        format!("apply@{f} < answer@{l}"),
        format!("apply@{o} < answer@{l}"),
        format!("wait_applied@{f} < propose@{f}"),
    ];
    let path = format!("/v2/{REPO}/manifests/v1");
    let spans = wait_for_shape(&collector, "PUT", &path, &want).await?;
    // The promises of a response must be fulfilled before it is sent.
    let answered = find_span(&spans, "request", &f).time.1;
    assert!(
        find_span(&spans, "apply", &f).time.1 <= answered,
        "the response was sent before the entry was applied: {spans:#?}"
    );
    let appended = [&f, &l, &o].into_iter().filter(|node| find_span(&spans, "append", node).time.1 <= answered);
    assert!(appended.count() >= 2, "the response was sent before a majority had the entry: {spans:#?}");
    let indices: BTreeSet<_> = spans.iter().filter_map(|span| span.attributes.get("index")).collect();
    assert_eq!(indices.len(), 1, "one entry of the log: {spans:#?}");
    assert_eq!(find_span(&spans, "request", &f).attributes["http.response.status_code"], "201");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streamed_pull_is_one_trace_across_reader_and_holder() -> Result<()> {
    let collector = Collector::start().await?;
    let mut environment = collector.environment("http/protobuf");
    environment.push((PATIENT.0, PATIENT.1.to_owned()));
    // Replicates one blob at a time.
    environment.push(("PORTOLAN_REPLICATION_LARGE_BYTES", "1".to_owned()));
    environment.push(("PORTOLAN_REPLICATION_LARGE_FETCHES", "1".to_owned()));
    // Traces must not depend on the log level.
    environment.push(("RUST_LOG", "error".to_owned()));
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let (holder, reader) = (cluster.nodes()[0].clone(), cluster.nodes()[2].clone());
    // Otherwise each push would wait until the reader has its blob.
    require_one_copy(&cluster, 0).await?;

    // The reader would also ask this node if the holder is slow.
    cluster.terminate(1).await?;
    // During the transfer of this blob, the node fetches others only for pulls.
    LargeBlob::new(0, 512).push(&holder, REPO).await?;
    let pull = async |seed| -> Result<Option<String>> {
        let blob = LargeBlob::new(seed, 3);
        blob.push(&holder, REPO).await?;
        let path = format!("/v2/{REPO}/blobs/{}", blob.digest);
        let (http, url) = (http_client(), format!("http://{}{path}", reader.registry));
        // After this request the reader knows the blob. Otherwise the trace would include a request to the leader.
        http.head(&url).send().await?.error_for_status()?;
        let response = http.get(&url).send().await?.error_for_status()?;
        let streamed = response.headers()["portolan-source"].to_str()?.starts_with("peer");
        assert_eq!(Digest::sha256_of(&response.bytes().await?), blob.digest);
        Ok(streamed.then_some(path))
    };
    let mut path = None;
    for seed in 1..20 {
        path = pull(seed).await?;
        if path.is_some() {
            break;
        }
    }
    let path = path.ok_or("every blob was replicated before it could be pulled")?;
    let (h, r) = (&holder.name, &reader.name);
    let want = [
        format!("request@{r}"),
        format!("open@{r} < request@{r}"),
        format!("fetch@{r} < open@{r}"),
        format!("call@{r} < fetch@{r}"),
        format!("answer@{h} < call@{r}"),
        format!("open@{h} < answer@{h}"),
        format!("store@{r} < fetch@{r}"),
    ];
    let spans = wait_for_shape(&collector, "GET", &path, &want).await?;
    // The span covers the last byte, which the node holds back until the blob is stored.
    let (request, store) = (find_span(&spans, "request", r), find_span(&spans, "store", r));
    assert!(store.time.1 <= request.time.1, "{spans:#?}");
    assert_eq!(find_span(&spans, "open", r).attributes["source"], "peer");
    assert_eq!(find_span(&spans, "open", h).attributes["source"], "local");
    // The reader requests the checksum table at the same time, but the holder opens the blob only for the read.
    let parent = |span: &Span| spans.iter().find(|parent| parent.id == span.parent).expect("it is part of the shape");
    assert_eq!(parent(parent(find_span(&spans, "open", h))).attributes["call"], "Blobs/Read");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_traces_are_continued_and_exported_only_if_sampled() -> Result<()> {
    const SAMPLED: &str = "0af7651916cd43dd8448eb211c80319c";
    const UNSAMPLED: &str = "1bf7651916cd43dd8448eb211c80319c";
    const CALLER: &str = "b7ad6b7169203331";
    let collector = Collector::start().await?;
    let environment = collector.environment("http/protobuf");
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let image = Image::seeded(2, &[10_000]);
    let follower = (cluster.leader().await? + 1) % 3;
    push_blobs(&cluster.registry(follower), &image).await?;
    let (node, http) = (&cluster.nodes()[follower], http_client());
    for (trace, flags) in [(UNSAMPLED, "00"), (SAMPLED, "01")] {
        let url = format!("http://{}/v2/{REPO}/manifests/{trace}", node.registry);
        let put =
            http.put(url).header(CONTENT_TYPE, MANIFEST).header("traceparent", format!("00-{trace}-{CALLER}-{flags}"));
        assert_eq!(put.body(image.manifest.bytes.clone()).send().await?.status(), 201);
    }
    let applied = [0, 1, 2].map(|node| &cluster.nodes()[node].name);
    let spans = wait::until("the client's trace on every node", WITHIN, async || {
        let spans = collector.spans();
        let is_everywhere = applied
            .iter()
            .all(|node| spans.iter().any(|span| span.trace == SAMPLED && span.name == "apply" && span.node == **node));
        let answered = spans.iter().any(|span| span.trace == SAMPLED && span.name == "request");
        if is_everywhere && answered { Ok(spans) } else { Err(format!("{:#?}", shape_of(&spans, SAMPLED))) }
    })
    .await?;
    let request = spans.iter().find(|span| span.trace == SAMPLED && span.name == "request");
    assert_eq!(request.map(|span| span.parent.as_str()), Some(CALLER), "the parent is the span of the client");
    // This request came first, so its spans would have arrived too.
    assert_eq!(shape_of(&spans, UNSAMPLED), Shape::new());
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traces_are_exported_with_tls_and_gzip() -> Result<()> {
    for protocol in ["grpc", "http/protobuf"] {
        let folder = tempfile::tempdir()?;
        let certificate = folder.path().join("collector.pem");
        let collector = Collector::start_with_tls(&certificate).await?;
        let mut environment = collector.environment(protocol);
        environment.push(("OTEL_EXPORTER_OTLP_CERTIFICATE", certificate.display().to_string()));
        environment.push(("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip".to_owned()));
        let mut cluster =
            Cluster::start(Options { regions: vec!["solo"], nodes_per_region: 1, environment, ..Options::default() })
                .await?;
        push_blobs(&cluster.registry(0), &Image::seeded(3, &[10_000])).await?;
        wait::until("a span of a request", WITHIN, async || {
            let is_received = collector.spans().iter().any(|span| span.name == "request");
            if is_received { Ok(()) } else { Err(cluster.logs(0).unwrap_or_default()) }
        })
        .await
        .map_err(|error| format!("{protocol}: {error}"))?;
        cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_export_traces_warns_and_serves() -> Result<()> {
    for (name, value) in [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "carrier-pigeon"),
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")),
    ] {
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://127.0.0.1:9".to_owned());
        let environment = vec![endpoint, (name, value.to_owned())];
        let mut cluster =
            Cluster::start(Options { regions: vec!["solo"], nodes_per_region: 1, environment, ..Options::default() })
                .await?;
        let log = cluster.logs(0)?;
        let warning = log.lines().find(|line| line.contains("no traces are exported")).ok_or("no warning")?;
        assert!(warning.contains("WARN") && warning.contains(value), "{warning}");
        cluster.stop().await?;
    }
    Ok(())
}
