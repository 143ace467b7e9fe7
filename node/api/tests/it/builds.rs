//! Retention, purges and promotions with the requests that buildx, oras and cosign send.

use crate::support::{Client, IMAGE, INDEX, Server, descriptor, manifest, until, until_holds};
use portolan_oci::Digest;
use portolan_oci::media_type::BUILD_ATTESTATION;
use portolan_testing::{Setup, TIMEOUT};
use portolan_units::time::now_ms;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The tools of a job that pushes to one repository.
struct BuildJob {
    repo: String,
    /// With a token for pushes, which the tools also send with their lookups.
    pusher: Client,
    puller: Client,
}

/// An index with one platform and its provenance.
struct Build {
    tag: String,
    /// The index comes last.
    manifests: [Vec<u8>; 3],
    provenance: Digest,
}

impl Build {
    fn index(&self) -> &[u8] {
        &self.manifests[2]
    }
}

fn name(manifest: &[u8]) -> String {
    Digest::sha256_of(manifest).to_string()
}

impl BuildJob {
    async fn new(server: &Server, repo: &str) -> Self {
        let client = async |actions: &str| {
            server.client(1).with_token(&server.token(1, "alice", &format!("repository:{repo}:{actions}")).await)
        };
        Self { repo: repo.to_owned(), pusher: client("pull,push").await, puller: client("pull").await }
    }

    async fn look_up(&self, reference: &str) -> Option<String> {
        let response = self.pusher.send("HEAD", &format!("/v2/{}/manifests/{reference}", self.repo)).await;
        Some(response.headers().get("docker-content-digest")?.to_str().unwrap().to_owned())
    }

    async fn put(&self, reference: &str, bytes: &[u8]) {
        let parsed: Value = serde_json::from_slice(bytes).unwrap();
        let kind = parsed["mediaType"].as_str().unwrap();
        assert_eq!(self.pusher.put_manifest(&self.repo, reference, kind, bytes.to_vec()).await.status(), 201);
    }

    /// As containerd does for buildx: it writes a manifest unless the reference names that manifest already.
    async fn put_if_missing(&self, reference: &str, bytes: &[u8]) {
        if self.look_up(reference).await != Some(name(bytes)) {
            self.put(reference, bytes).await;
        }
    }

    /// Uploads a blob, and returns a manifest with it and with further fields.
    async fn artifact(&self, content: &str, fields: Value) -> Vec<u8> {
        self.pusher.push_blob(&self.repo, content.as_bytes()).await;
        let mut artifact = manifest(content.as_bytes(), &[]);
        artifact.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        artifact.to_string().into_bytes()
    }

    /// Builds from the same source share their platform.
    async fn build(&self, tag: &str, source: u64) -> Build {
        let platform = self.artifact(&format!("source {source}"), json!({})).await;
        let provenance = format!("provenance of {tag}");
        let fields = json!({ "artifactType": BUILD_ATTESTATION, "subject": descriptor(IMAGE, &platform) });
        let attestation = self.artifact(&provenance, fields).await;
        let listed = [descriptor(IMAGE, &platform), descriptor(IMAGE, &attestation)];
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": listed }).to_string().into_bytes();

        let provenance = Digest::sha256_of(provenance.as_bytes());
        let build = Build { tag: tag.to_owned(), manifests: [platform, attestation, index], provenance };
        self.buildx_push(&build, &[tag, "latest"]).await;
        build
    }

    async fn buildx_push(&self, build: &Build, tags: &[&str]) {
        for tag in tags {
            for listed in &build.manifests[..2] {
                self.put_if_missing(&name(listed), listed).await;
            }
            self.put_if_missing(tag, build.index()).await;
        }
    }

    async fn oras_attach(&self, build: &Build, content: &str) {
        self.look_up(&build.tag).await;
        let fields = json!({ "artifactType": "application/sarif+json", "subject": descriptor(INDEX, build.index()) });
        let report = self.artifact(content, fields).await;
        self.look_up(&name(build.index())).await;
        self.put_if_missing(&name(&report), &report).await;
    }

    async fn cosign_sign(&self, build: &Build, content: &str) {
        assert!(self.is_pullable(build).await);
        let signature = self.artifact(content, json!({})).await;
        self.put_if_missing(&format!("{}.sig", name(build.index()).replace(':', "-")), &signature).await;
    }

    async fn is_pullable(&self, build: &Build) -> bool {
        let mut is_whole = true;
        for reference in [build.tag.clone(), name(&build.manifests[0]), name(&build.manifests[1])] {
            is_whole &= self.puller.get(&format!("/v2/{}/manifests/{reference}", self.repo)).await.status() == 200;
        }
        is_whole
    }

    /// Sends random requests, and returns the builds in the order of their last writes.
    async fn work(&self, admin: &Client, random: &mut StdRng) -> Vec<Build> {
        let mut builds = vec![self.build("build-0", 0).await];
        for step in 1..30 {
            // Writes within one millisecond have no order.
            let begun_ms = now_ms();
            until_holds("the clock stands still", || now_ms() > begun_ms + 1).await;
            let position = random.random_range(0..builds.len());
            let earlier = &builds[position];
            match random.random_range(0..10) {
                0 => self.buildx_push(earlier, &[&earlier.tag]).await,
                1 => self.oras_attach(earlier, &format!("report {step}")).await,
                2 => self.cosign_sign(earlier, &format!("signature {step}")).await,
                3 => assert!(self.look_up(&earlier.tag).await.is_some()),
                4 => assert!(self.is_pullable(earlier).await),
                5 => {
                    self.buildx_push(earlier, &[&format!("build-{step}")]).await;
                    builds[position..].rotate_left(1);
                }
                6 => {
                    let [source, destination] =
                        [&earlier.tag, &format!("build-{step}")].map(|tag| format!("{}:{tag}", self.repo));
                    let release = json!({ "images": [{ "source": source, "destination": destination }] });
                    admin.change("POST", "promote", &release).await;
                    builds[position..].rotate_left(1);
                }
                _ => builds.push(self.build(&format!("build-{step}"), random.random_range(0..3)).await),
            }
        }
        builds
    }
}

/// Waits until the node has reported all lookups so far, by watching a last one delay the expiry of another image.
async fn wait_for_lookups(server: &Server, admin: &Client) {
    let rules = json!({ "retention": ["expire * older 1d"] });
    let expiry = async || {
        let preview = admin.change("PUT", "lifecycle?prefix=team/app&dry_run=true", &rules).await;
        preview["plan"]["tags"][0]["expires_at"].clone()
    };
    let before = expiry().await;
    BuildJob::new(server, "team/app").await.look_up("1").await;
    until(async || if expiry().await == before { Err("no report yet".to_owned()) } else { Ok(()) }).await;
}

#[tokio::test]
async fn the_images_that_were_written_last_stay() {
    let seed = std::env::var("PORTOLAN_SEED").map_or_else(|_| rand::random(), |text| text.parse().unwrap());
    eprintln!("PORTOLAN_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let server = Server::with_access(Setup::default()).await;
    let admin = server.as_user(1, "root");

    for kept in 1..=3 {
        let job = BuildJob::new(&server, &format!("team/newest-{kept}")).await;
        let builds = job.work(&admin, &mut random).await;
        wait_for_lookups(&server, &admin).await;
        let rules = ["expire build-* older 1ms", &format!("keep build-* newest {kept}"), "untagged 1ms"];
        admin.change("PUT", &format!("lifecycle?prefix={}", job.repo), &json!({ "retention": rules })).await;

        let (older, newest) = builds.split_at(builds.len().saturating_sub(kept));
        until(async || {
            server.cluster.registry(1).gc.run(Instant::now() + TIMEOUT, false).await.unwrap();
            for build in newest {
                assert!(job.is_pullable(build).await, "{} of {} is gone", build.tag, job.repo);
            }
            let tags = admin.get(&format!("/v2/{}/tags/list", job.repo)).await.text().await.unwrap();
            if older.iter().any(|build| tags.contains(&format!("{:?}", build.tag))) { Err(tags) } else { Ok(()) }
        })
        .await;
    }
    server.stop().await;
}

#[tokio::test]
async fn the_provenance_of_a_build_neither_travels_with_another_nor_outlasts_its_purge() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.as_user(1, "root");
    let job = BuildJob::new(&server, "team/app").await;
    let leaked = job.build("v1", 0).await;
    let clean = job.build("v2", 0).await;
    let has = async |repo: &str, build: &Build| {
        admin.get(&format!("/v2/{repo}/blobs/{}", build.provenance)).await.status() == 200
    };

    let listed = admin.get(&format!("/v2/team/app/referrers/{}", name(&clean.manifests[0]))).await;
    assert_eq!(listed.json::<Value>().await.unwrap()["manifests"].as_array().unwrap().len(), 2);

    let release = json!({ "images": [{ "source": "team/app:v2", "destination": "pub/app:v2" }] });
    admin.change("POST", "promote", &release).await;
    assert!(has("pub/app", &clean).await && !has("pub/app", &leaked).await);

    let purge = admin.change("POST", "purge?image=team/app:v1", &json!({ "reason": "leak" })).await;
    assert!(purge["done"] == true && purge["freed_blobs"] == 1, "{purge}");
    assert!(has("team/app", &clean).await && !has("team/app", &leaked).await && job.is_pullable(&clean).await);
    server.stop().await;
}

/// Nodes of version 0.4 apply the same log.
#[tokio::test]
async fn level_4_keeps_its_ranks_and_its_attestations() {
    let server = Server::with_access(Setup { level: 4, ..Setup::default() }).await;
    let admin = server.as_user(1, "root");
    let job = BuildJob::new(&server, "team/old").await;
    let first = job.build("v1", 0).await;
    job.build("v2", 0).await;
    job.oras_attach(&first, "report").await;

    let rules = json!({ "retention": ["keep v* newest 1"] });
    until(async || {
        let preview = admin.change("PUT", "lifecycle?prefix=team/old&dry_run=true", &rules).await;
        let tag = &preview["plan"]["tags"][1];
        if tag["tag"] == "v1" && tag["reason"] == "keep v* newest 1 (1st)" { Ok(()) } else { Err(tag.to_string()) }
    })
    .await;

    let purge = admin.change("POST", "purge?image=team/old:v1", &json!({ "reason": "leak" })).await;
    assert!(purge["shared"].to_string().contains(&first.provenance.to_string()), "{purge}");
    server.stop().await;
}
