//! The two steps that run Trivy: from the layers to an SBOM, and from the SBOM to a report.

use super::databases::JobDatabases;
use super::plan::EMPTY_CONFIG;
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
use portolan_meta::scan::{self, FINDINGS, MatchRow, SbomRow, ScanCommand, ScanRow, ScanTarget};
use portolan_oci::{Digest, Reference, RepoName, manifest, media_type};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use portolan_registry_content::admission::WriteOrigin;
use portolan_registry_content::uploads::ChunkHeaders;
use portolan_scan::{JobFolder, MatchOutput, SbomOutput, TrivyError};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;

/// Number of earlier SBOMs that are removed from a repository with the next one.
const REPLACED_SBOMS: usize = 8;
const CONFIG_BYTES: u64 = 1 << 20;

/// One step for an image. Its methods return whether the cluster has accepted the result.
pub(super) struct ScanJob<'a> {
    pub(super) node: &'a ScanningNode,
    pub(super) databases: &'a JobDatabases,
    pub(super) target: ScanTarget,
    pub(super) row: Option<&'a ScanRow>,
}

impl ScanJob<'_> {
    pub(super) async fn read_layers(&self, repo: &RepoName) -> Result<bool, WorkError> {
        let folder = self.folder().await?;
        let platform = self.write_layout(&folder, repo).await?;
        let output = self.node.trivy.sbom(&folder).await.map(Bytes::from);
        let (json, output, packages) = finish("sbom", folder, move || {
            let json = output?;
            let output = SbomOutput::parse(&json)?;
            let packages = output.packages.deflate("the compressed list of packages")?;
            Ok((json, output, packages))
        })
        .await?;
        let (blob, size) = (Digest::sha256_of(&json), json.len() as u64);
        let manifest = referrer(&self.manifest(repo)?, blob, size);
        let (referrer, old) = (Digest::sha256_of(&manifest), self.row.and_then(|row| row.sbom.as_ref()));
        let replaced = old.iter().flat_map(|old| [&old.referrer].into_iter().chain(&old.replaced));
        let replaced = replaced.copied().filter(|digest| *digest != referrer).take(REPLACED_SBOMS).collect();
        let (os, count) = (output.os, output.packages.packages().count() as u64);
        let sbom = SbomRow { blob, size, referrer, manifest, replaced, os, platform, packages: count };
        tokio::try_join!(self.store(repo, Bytes::from_static(EMPTY_CONFIG)), self.store(repo, json))?;
        let (state, seen) = (&self.node.setup.state, old.map(|old| old.blob));
        let command = ScanCommand::RecordSbom { target: self.target, seen, sbom, packages, repo: repo.clone() };
        let is_recorded = propose(state, command).await?;
        if !is_recorded {
            // The image may have been purged. A refusal means that a manifest needs the blob.
            state.writer.propose(Command::DeleteBlob { repo: repo.clone(), digest: blob, pin_ms: 0 }).await?;
        }
        Ok(is_recorded)
    }

    /// Returns `None` if the stored findings only need a confirmation.
    pub(super) async fn match_sbom(&self, repo: &RepoName) -> Result<Option<bool>, WorkError> {
        let Some((row, sbom)) = self.row.and_then(|row| Some((row, row.sbom.as_ref()?))) else {
            return Ok(Some(false));
        };
        let deflated = |output: MatchOutput| Ok((output.findings.deflate("the compressed list of findings")?, output));
        let (findings, output) = if sbom.packages == 0 {
            deflated(MatchOutput::default())?
        } else {
            let folder = self.folder().await?;
            self.node.check_space(&self.node.jobs, sbom.size)?;
            self.copy(&folder, "sbom.json", (repo, &sbom.blob)).await?;
            let json = self.node.trivy.matches(&folder).await;
            finish("match", folder, move || deflated(MatchOutput::parse(&json?)?)).await?
        };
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
        if stored.as_ref() == Some(&findings) && row.report.as_ref().is_some_and(|report| report.sbom == sbom.blob) {
            return Ok(None);
        }
        let (database, has_packages) = (self.databases.main.database, sbom.packages > 0);
        let report = MatchRow { sbom: sbom.blob, database, has_packages, counts: output.counts, at_ms: 0, revision: 0 };
        Ok(Some(propose(state, ScanCommand::RecordFindings { image, report, findings }).await?))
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

    /// Writes the image as an OCI layout, and returns the platform in its configuration.
    async fn write_layout(&self, folder: &JobFolder, repo: &RepoName) -> Result<Option<String>, WorkError> {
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
        let name = |digest: &Digest| format!("image/blobs/{}/{}", digest.algorithm(), digest.hex());
        let index = json!({"schemaVersion": 2, "manifests": [descriptor(&stored)]}).to_string();
        folder.write("image/oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#).await?;
        folder.write("image/index.json", index.as_bytes()).await?;
        folder.write(&name(&stored.digest), &stored.bytes).await?;
        for blob in &blobs {
            let size = self.copy(folder, &name(blob), (repo, blob)).await?;
            telemetry::layer_bytes().increment(if *blob == self.target.config { 0 } else { size });
        }
        let config = folder.read(&name(&self.target.config), CONFIG_BYTES).await?;
        Ok(serde_json::from_slice(&config).ok().and_then(PlatformFields::name))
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
        self.node.setup.uploads.store_blob(WriteOrigin::Scanner, repo, digest, ChunkHeaders::default(), body).await
    }
}

/// Removes the folder and reads the output outside the async threads, and counts the run.
async fn finish<T: Send + 'static>(
    step: &'static str,
    folder: JobFolder,
    read: impl FnOnce() -> Result<T, TrivyError> + Send + 'static,
) -> Result<T, WorkError> {
    let result = outcome(spawn_blocking(move || {
        drop(folder);
        read()
    }))
    .await?;
    telemetry::runs(step, result.is_ok()).increment(1);
    Ok(result?)
}

fn descriptor(manifest: &Manifest) -> serde_json::Value {
    json!({"mediaType": manifest.row.media_type, "digest": manifest.digest, "size": manifest.row.size})
}

/// The manifest that attaches an SBOM. Trivy needs the name of the file to download it.
fn referrer(image: &Manifest, blob: Digest, size: u64) -> Bytes {
    let annotations = json!({"org.opencontainers.image.title": "sbom.cdx.json"});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type::OCI_MANIFEST,
        "artifactType": media_type::CYCLONEDX,
        "config": {"mediaType": media_type::OCI_EMPTY, "digest": Digest::sha256_of(EMPTY_CONFIG), "size": EMPTY_CONFIG.len()},
        "layers": [{"mediaType": media_type::CYCLONEDX, "digest": blob, "size": size, "annotations": annotations}],
        "subject": descriptor(image),
    });
    manifest.to_string().into()
}
