//! The two steps that run Trivy: from the layers to an SBOM and a cache, and from these to a report.

use super::databases::JobDatabases;
use super::setup::{ScanningNode, WorkError};
use crate::exceptions::propose;
use crate::image::PlatformFields;
use crate::telemetry;
use bytes::Bytes;
use futures::{StreamExt, stream};
use portolan_meta::command::Command;
use portolan_meta::family::Family;
use portolan_meta::limits::SCAN_BATCH;
use portolan_meta::query::{self, Manifest};
use portolan_meta::scan::{
    self, DAY_MS, FINDINGS, FailureRow, JavaReading, LayerAnalysis, MatchRow, SbomRow, ScanCommand, ScanRow,
    ScanTarget, UncheckedCause, UncheckedSystem,
};
use portolan_oci::{Digest, Reference, RepoName, manifest, media_type};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use portolan_registry_content::admission::WriteOrigin;
use portolan_registry_content::uploads::ChunkHeaders;
use portolan_scan::{
    JobFolder, LAYER_CACHE_TYPE, ListedPackages, MatchOutput, PACKED_CACHE, SbomOutput, TrivyError, TrivyOutput,
};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;

/// Number of earlier SBOMs that are removed from a repository with the next one.
const REPLACED_SBOMS: usize = 8;
/// The system of an image whose release file Trivy does not recognize.
const UNKNOWN_SYSTEM: &str = "unknown";
const CONFIG_BYTES: u64 = 1 << 20;
/// Shortest time between two readings for a newer Java database. The first one follows immediately, because a new image
/// often has archives that are newer than the database.
const JAVA_INTERVAL_MS: u64 = 7 * DAY_MS;
/// The configuration of the manifest that attaches an SBOM without a cache.
const EMPTY_CONFIG: &[u8] = b"{}";

/// The output of the step "sbom", ready to be stored.
struct ReadLayers {
    json: Bytes,
    output: SbomOutput,
    packages: Bytes,
    cache: Option<Bytes>,
    has_java: bool,
}

/// One step for an image. Its methods return whether the cluster has accepted the result.
pub(super) struct ScanJob<'a> {
    pub(super) node: &'a ScanningNode,
    pub(super) databases: &'a JobDatabases,
    pub(super) target: ScanTarget,
    pub(super) row: Option<&'a ScanRow>,
    /// Whether rows may have an analysis and an unchecked system.
    pub(super) is_upgraded: bool,
}

impl ScanJob<'_> {
    pub(super) async fn read_layers(&self, repo: &RepoName) -> Result<bool, WorkError> {
        let folder = self.folder().await?;
        let config = self.write_image(&folder, repo).await?;
        let platform = serde_json::from_slice(&config).ok().and_then(PlatformFields::name);
        let (listed, is_upgraded) =
            (self.node.trivy.sbom(&folder, may_repeat_a_layer(&config)).await, self.is_upgraded);
        let ReadLayers { json, output, packages, cache, has_java } = finish("sbom", folder, move |folder| {
            let ListedPackages { sbom, has_java, has_unknown_system } = listed?;
            let mut output = SbomOutput::parse(&sbom)?;
            output.os = output.os.or_else(|| has_unknown_system.then(|| UNKNOWN_SYSTEM.to_owned()));
            let packages = output.packages.deflate("the compressed list of packages")?;
            let cache = if is_upgraded { folder.pack_cache()? } else { None };
            Ok(ReadLayers { json: sbom.into(), output, packages, cache, has_java })
        })
        .await?;
        if is_upgraded && cache.is_none() {
            tracing::warn!("this version of Trivy has left no cache; matching the SBOM, which may miss findings");
        }
        let (blob, size) = (Digest::sha256_of(&json), json.len() as u64);
        let cached = cache.as_ref().map(|cache| (Digest::sha256_of(cache), cache.len() as u64));
        let java = self.java_reading().filter(|_| has_java);
        let analysis = is_upgraded
            .then(|| Box::new(LayerAnalysis { cache: cached, has_os_packages: output.has_os_packages, java }));
        let manifest = referrer(&self.manifest(repo)?, (blob, size), cached);
        let (referrer, old) = (Digest::sha256_of(&manifest), self.row.and_then(|row| row.sbom.as_ref()));
        let replaced = old.iter().flat_map(|old| [&old.referrer].into_iter().chain(&old.replaced));
        let replaced = replaced.copied().filter(|digest| *digest != referrer).take(REPLACED_SBOMS).collect();
        let (os, count) = (output.os, output.packages.packages().count() as u64);
        let sbom = SbomRow { blob, size, referrer, manifest, replaced, os, platform, packages: count, analysis };
        tokio::try_join!(self.store(repo, cache.unwrap_or(Bytes::from_static(EMPTY_CONFIG))), self.store(repo, json))?;
        let (state, seen) = (&self.node.setup.state, old.map(|old| old.blob));
        let command = ScanCommand::RecordSbom { target: self.target, seen, sbom, packages, repo: repo.clone() };
        let is_recorded = propose(state, command).await?;
        if !is_recorded {
            // The image may have been purged. A refusal means that a manifest needs the blob.
            for digest in [blob].into_iter().chain(cached.map(|(digest, _)| digest)) {
                state.writer.propose(Command::DeleteBlob { repo: repo.clone(), digest, pin_ms: 0 }).await?;
            }
        }
        Ok(is_recorded)
    }

    fn java_reading(&self) -> Option<JavaReading> {
        let database = self.databases.java.as_ref()?.database;
        let next_ms = match self.row.and_then(|row| row.sbom.as_ref()?.analysis.as_ref()?.java) {
            None => 0,
            Some(last) if last.database == database => last.next_ms,
            Some(_) => self.node.setup.state.reader.now_ms() + JAVA_INTERVAL_MS,
        };
        Some(JavaReading { database, next_ms })
    }

    /// Returns `None` if the stored findings only need a confirmation.
    pub(super) async fn match_sbom(&self, repo: &RepoName) -> Result<Option<bool>, WorkError> {
        let Some((row, sbom)) = self.row.and_then(|row| Some((row, row.sbom.as_ref()?))) else {
            return Ok(Some(false));
        };
        let earlier = row.report.as_ref().filter(|report| report.sbom == sbom.blob);
        let has_failed = row.failure.as_ref().is_some_and(|FailureRow { conditions: (revision, database), .. }| {
            *revision == self.databases.revision
                && database.is_none_or(|used| used == self.databases.main.database.digest)
        });
        let (findings, output) = match Box::pin(self.run_match(repo, sbom)).await {
            // Trivy was upgraded. If the cache has never worked, or the reading has failed, this would repeat for ever.
            Err(WorkError::Trivy(TrivyError::NeedsLayers)) if earlier.is_some() && !has_failed => {
                return Ok(Some(propose(&self.node.setup.state, ScanCommand::Request(vec![self.target])).await?));
            }
            result => result?,
        };
        self.node.failures.store(0, Ordering::Relaxed);
        let sources = &self.databases.main.sources;
        let has_os_packages = sbom.analysis.as_ref().is_none_or(|analysis| analysis.has_os_packages);
        let unchecked =
            output.unchecked(sources, has_os_packages).or_else(|| unreported_system(sbom)).filter(|_| self.is_upgraded);
        let (image, titles, state) = (self.target.image, output.titles, &self.node.setup.state);
        let read = self.node.read(move |view, _| {
            let mut new = Vec::new();
            for (id, title) in titles {
                new.extend(view.get(Family::Sys, &scan::title_key(&id))?.is_none().then_some((id, title)));
            }
            Ok((view.get(Family::Sys, &scan::image_key(FINDINGS, &image))?, new))
        });
        let (stored, titles) = read.await?;
        for titles in titles.chunks(SCAN_BATCH) {
            propose(state, ScanCommand::RecordTitles(titles.to_vec())).await?;
        }
        if stored.as_ref() == Some(&findings) && earlier.is_some_and(|report| report.unchecked == unchecked) {
            return Ok(None);
        }
        let (database, has_packages) = (self.databases.main.database, sbom.packages > 0);
        let report = MatchRow {
            sbom: sbom.blob,
            database,
            has_packages,
            counts: output.counts,
            at_ms: 0,
            revision: 0,
            unchecked,
        };
        Ok(Some(propose(state, ScanCommand::RecordFindings { image, report, findings }).await?))
    }

    /// Returns the row of the findings, and all else that Trivy reports.
    async fn run_match(&self, repo: &RepoName, sbom: &SbomRow) -> Result<(Bytes, MatchOutput), WorkError> {
        let deflated = |output: MatchOutput| Ok((output.findings.deflate("the compressed list of findings")?, output));
        let cache = sbom.analysis.as_ref().and_then(|analysis| analysis.cache);
        if cache.is_none() && sbom.packages == 0 {
            return Ok(deflated(MatchOutput::default())?);
        }
        let folder = self.folder().await?;
        self.node.check_space(&self.node.jobs, sbom.size)?;
        let printed = if let Some((cache, _)) = cache {
            self.write_layout(&folder, repo, &[self.target.config]).await?;
            self.copy(&folder, PACKED_CACHE, (repo, &cache)).await?;
            folder.unpack_cache().await?;
            self.node.trivy.matches_cache(&folder).await
        } else {
            self.copy(&folder, "sbom.json", (repo, &sbom.blob)).await?;
            self.node.trivy.matches(&folder).await
        };
        finish("match", folder, move |_| {
            let TrivyOutput { json, log } = printed?;
            deflated(MatchOutput::parse(&json)?.with_log(&log))
        })
        .await
    }

    async fn folder(&self) -> Result<JobFolder, TrivyError> {
        let used = [&self.databases.main].into_iter().chain(&self.databases.java);
        let databases: Vec<_> = used.map(|folder| (folder.kind, folder.path.as_path())).collect();
        JobFolder::create(self.node.jobs.join(&*self.target.image.hex()), &databases).await
    }

    fn manifest(&self, repo: &RepoName) -> Result<Manifest, RegistryError> {
        let found =
            self.node.setup.state.reader.local().read(|view| query::manifest(view, repo, &self.target.image))?;
        found.ok_or_else(|| RegistryError::manifest_unknown(repo, Reference::Digest(self.target.image)))
    }

    /// Writes the image as an OCI layout, and returns the beginning of its configuration.
    async fn write_image(&self, folder: &JobFolder, repo: &RepoName) -> Result<Vec<u8>, WorkError> {
        let stored = self.manifest(repo)?;
        let parsed = manifest::parse(Some(&stored.row.media_type), &stored.bytes).map_err(RegistryError::from)?;
        let blobs: Vec<Digest> = parsed.blobs.iter().chain(&parsed.optional).map(|blob| blob.digest).collect();
        let listed = blobs.clone();
        // The sizes in an old manifest may be missing.
        let sizes = self.node.read(move |view, _| {
            listed.iter().map(|blob| Ok(query::blob(view, blob)?.map_or(0, |row| row.size))).sum::<Result<u64, _>>()
        });
        let (size, limit) = (sizes.await?, self.node.trivy.limits.image_bytes);
        if size > limit {
            return Err(TrivyError::TooLarge { what: "the size of the layers (scan.image_bytes)", limit }.into());
        }
        self.node.check_space(&self.node.jobs, size)?;
        self.write_layout(folder, repo, &blobs).await?;
        Ok(folder.read(&blob_file(&self.target.config), CONFIG_BYTES).await?)
    }

    async fn write_layout(&self, folder: &JobFolder, repo: &RepoName, blobs: &[Digest]) -> Result<(), WorkError> {
        let stored = self.manifest(repo)?;
        let index = json!({"schemaVersion": 2, "manifests": [descriptor(&stored)]}).to_string();
        folder.write("image/oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#).await?;
        folder.write("image/index.json", index.as_bytes()).await?;
        folder.write(&blob_file(&stored.digest), &stored.bytes).await?;
        for blob in blobs {
            let size = self.copy(folder, &blob_file(blob), (repo, blob)).await?;
            telemetry::layer_bytes().increment(if *blob == self.target.config { 0 } else { size });
        }
        Ok(())
    }

    /// Returns the size of the blob.
    async fn copy(&self, folder: &JobFolder, name: &str, (repo, blob): (&RepoName, &Digest)) -> Result<u64, WorkError> {
        let failed = TrivyError::io("write the folder of the scan");
        let (mut opened, mut file) =
            (self.node.setup.pulls.blob_open(repo, blob, None).await?, folder.file(name).await?);
        while let Some(bytes) = opened.stream.next().await {
            file.write_all(&bytes.map_err(|_| RegistryError::Unreachable(*blob))?).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        Ok(opened.size)
    }

    async fn store(&self, repo: &RepoName, bytes: Bytes) -> Result<(), RegistryError> {
        let (digest, body) = (Digest::sha256_of(&bytes), stream::iter([Ok(bytes)]).boxed());
        self.node.setup.uploads.store_blob(WriteOrigin::Scanner, repo, digest, ChunkHeaders::default(), body).await?;
        Ok(())
    }
}

/// Trivy says nothing about an image for Windows, or about a distribution that it does not know.
fn unreported_system(sbom: &SbomRow) -> Option<UncheckedSystem> {
    let kernel = sbom.platform.as_deref().and_then(|platform| platform.split('/').next());
    let other_kernel = kernel.filter(|kernel| ["windows", "freebsd"].contains(kernel));
    let family = other_kernel.or_else(|| (sbom.os.as_deref() == Some(UNKNOWN_SYSTEM)).then_some("none"))?;
    Some(UncheckedSystem { family: family.to_owned(), release: String::new(), cause: UncheckedCause::Unsupported })
}

fn blob_file(digest: &Digest) -> String {
    format!("image/blobs/{}/{}", digest.algorithm(), digest.hex())
}

fn may_repeat_a_layer(config: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct LayeredConfig {
        rootfs: LayerList,
    }
    #[derive(Deserialize)]
    struct LayerList {
        diff_ids: Vec<String>,
    }
    let layers = serde_json::from_slice::<LayeredConfig>(config).ok().map(|config| config.rootfs.diff_ids);
    layers.is_none_or(|layers| BTreeSet::from_iter(&layers).len() < layers.len())
}

/// Reads the output and removes the folder outside the async threads, and counts the run.
async fn finish<T: Send + 'static>(
    step: &'static str,
    folder: JobFolder,
    read: impl FnOnce(&JobFolder) -> Result<T, TrivyError> + Send + 'static,
) -> Result<T, WorkError> {
    let result = outcome(spawn_blocking(move || read(&folder))).await?;
    telemetry::runs(step, result.is_ok()).increment(1);
    Ok(result?)
}

fn descriptor(manifest: &Manifest) -> serde_json::Value {
    json!({"mediaType": manifest.row.media_type, "digest": manifest.digest, "size": manifest.row.size})
}

/// The manifest that attaches an SBOM. Trivy needs the name of the file to download it, and accepts no second layer,
/// so the cache is the configuration.
fn referrer(image: &Manifest, (blob, size): (Digest, u64), cache: Option<(Digest, u64)>) -> Bytes {
    let config = match cache {
        Some((digest, size)) => json!({"mediaType": LAYER_CACHE_TYPE, "digest": digest, "size": size}),
        None => json!({"mediaType": media_type::OCI_EMPTY, "digest": Digest::sha256_of(EMPTY_CONFIG), "size": 2}),
    };
    let annotations = json!({"org.opencontainers.image.title": "sbom.cdx.json"});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type::OCI_MANIFEST,
        "artifactType": media_type::CYCLONEDX,
        "config": config,
        "layers": [{"mediaType": media_type::CYCLONEDX, "digest": blob, "size": size, "annotations": annotations}],
        "subject": descriptor(image),
    });
    manifest.to_string().into()
}
