//! The use cases of this crate for one node.

use crate::context::ScanContext;
use crate::exceptions::{ScanEdit, ScanExceptions, commit, invalid, propose};
use crate::report::{ScanReport, ScanSearchReport, ScanningReport, ScanningRequest};
use crate::results::{SelectedImage, is_attached, is_used};
use crate::search::{ScanQuery, SearchScope};
use crate::status::{database_in_use, status};
use crate::telemetry;
use crate::worker::{self, WorkerSetup, database_layer};
use portolan_consensus::Consensus;
use portolan_meta::level::SCANNING;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::ManifestPlace;
use portolan_meta::scan::{self, ScanCommand, ScanSettingsRow, TagName};
use portolan_meta::view::View;
use portolan_oci::{Digest, Reference};
use portolan_registry_base::error::{RegistryError, ScanError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{Staleness, StateServices};
use portolan_registry_base::tasks::unless_leaderless;
use portolan_scan::DatabaseKind;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;

const MAX_EXCLUDED: usize = 256;
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3_600);

type Aged<T> = Result<(T, Option<Staleness>), RegistryError>;

/// Vulnerability scans. Every node answers from its own state, whether it scans or not.
pub struct Scans {
    pub exceptions: ScanExceptions,
    state: StateServices,
    consensus: Arc<Consensus>,
    has_worker: bool,
}

impl Scans {
    #[must_use]
    pub fn start(setup: WorkerSetup, workers: &WorkerSet) -> Arc<Self> {
        telemetry::describe();
        let (state, consensus) = (setup.state.clone(), Arc::clone(&setup.layers.consensus));
        let (exceptions, has_worker) = (ScanExceptions { state: state.clone() }, worker::start(setup, workers));
        let scans = Arc::new(Self { exceptions, state, consensus, has_worker });
        workers.controller_of("scan_status", &scans, |scans| async move {
            unless_leaderless(scans.watch().await).map(|()| WATCH_INTERVAL)
        });
        workers.controller_of("scan_exceptions", &scans, |scans| async move {
            let removed =
                if scans.consensus.status().is_leader() { scans.exceptions.remove_old().await } else { Ok(()) };
            unless_leaderless(removed).map(|()| CLEANUP_INTERVAL)
        });
        scans
    }

    /// Updates the metrics, and withdraws this node if it no longer scans.
    async fn watch(&self) -> Result<(), RegistryError> {
        let state = self.state.reader.local();
        let now_ms = self.state.reader.wall_ms();
        let context = state.read(scan::settings)?.map(|_| state.read(ScanContext::read)).transpose()?;
        let age_ms =
            context.as_ref().and_then(database_in_use).map_or(0, |used| now_ms.saturating_sub(used.updated_ms));
        telemetry::database_age_seconds().set((age_ms / 1_000) as f64);
        telemetry::problems().set(context.map_or(0, |context| status(&context, now_ms).problems.len()) as f64);
        if !self.has_worker && state.read(scan::scanners)?.contains_key(&self.consensus.node()) {
            propose(&self.state, ScanCommand::SetScanner(None)).await?;
        }
        Ok(())
    }

    /// Whether the cluster scans images, or still has results.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.state.reader.local().read(is_used).unwrap_or(true)
    }

    /// Reports the state of scanning, with the numbers of some images.
    ///
    /// # Errors
    /// `View`, or `NotConfirmed`.
    pub async fn status(&self, scope: Option<SearchScope>) -> Aged<ScanningReport> {
        let stale = self.state.reader.confirm().await?;
        let (mut report, mut after) = (self.settings()?, None);
        loop {
            let Some(scope) = scope.clone() else { return Ok((report, stale)) };
            (report, after) = self
                .read(move |view, now_ms| {
                    let next = scope.count(view, after, now_ms, &mut report)?;
                    Ok((report, next))
                })
                .await?;
            if after.is_none() {
                return Ok((report, stale));
            }
        }
    }

    fn settings(&self) -> Result<ScanningReport, RegistryError> {
        Ok(status(&self.state.reader.local().read(ScanContext::read)?, self.state.reader.wall_ms()))
    }

    /// Enables scanning or replaces its settings, which also retries failed images. `None` disables it.
    ///
    /// # Errors
    /// `Scan`, `LevelTooLow`, or a missing quorum.
    pub async fn set(&self, wanted: Option<&ScanningRequest>, edit: ScanEdit) -> Result<ScanningReport, RegistryError> {
        let state = self.state.reader.at_level(SCANNING, "vulnerability scans").await?;
        let settings = wanted.map(|wanted| state.read(|view| checked(view, wanted))).transpose()?;
        commit(&self.state, ScanCommand::SetSettings { settings, expected: edit.expected }, &edit).await?;
        self.settings()
    }

    /// Returns the report of an image, or of one of its platforms.
    ///
    /// # Errors
    /// An unknown image or platform, or `NotConfirmed`.
    pub async fn report(&self, image: &ImageRef, platform: Option<&str>) -> Aged<ScanReport> {
        self.about(image, platform, |selected, view, now_ms| selected.report(view, now_ms)).await
    }

    /// Returns the blob with the SBOM of an image.
    ///
    /// # Errors
    /// `Scan` if there is none or there are several, an unknown image, or `NotConfirmed`.
    pub async fn sbom(&self, image: &ImageRef, platform: Option<&str>) -> Result<Digest, RegistryError> {
        let name = image.to_string();
        let blob = self.about(image, platform, move |selected, view, _| {
            let [(digest, content)] = &selected.platforms[..] else {
                return Err(invalid(format_args!("{name} has an SBOM for each platform; select one with --platform")));
            };
            let place = ManifestPlace { digest: *digest, ..selected.place };
            match content.row().and_then(|row| Some((row, row.sbom.as_ref()?))) {
                Some((row, sbom)) if is_attached(view, &place, row)? => Ok(sbom.blob),
                _ => Err(ScanError::Unknown(format!("{name} has no SBOM yet; see `portolan scan show {name}`")).into()),
            }
        });
        Ok(blob.await?.0)
    }

    /// Asks for another scan of the layers of an image, and returns its report until then.
    ///
    /// # Errors
    /// `Scan` if the cluster does not scan the image, an unknown image, `LevelTooLow`, or a missing quorum.
    pub async fn run(&self, image: &ImageRef) -> Result<ScanReport, RegistryError> {
        self.state.reader.at_level(SCANNING, "vulnerability scans").await?;
        let request = self.about(image, None, |selected, view, now_ms| {
            let targets: Vec<_> = selected.platforms.iter().filter_map(|(_, content)| content.target()).collect();
            let reason = match ScanContext::read(view)?.exemption(&selected.repo) {
                None if targets.is_empty() => selected.report(view, now_ms)?.error,
                reason => reason,
            };
            let conflict = |reason| Err(ScanError::Conflict(format!("cannot scan the image: {reason}")).into());
            reason.map_or(Ok((selected.place.digest, targets)), conflict)
        });
        let (digest, targets) = request.await?.0;
        propose(&self.state, ScanCommand::Request(targets)).await?;
        let image = ImageRef { repo: image.repo.clone(), reference: Reference::Digest(digest) };
        Ok(self.report(&image, None).await?.0)
    }

    /// Returns one page of up to `limit` images with a vulnerability or a package.
    ///
    /// # Errors
    /// `Scan` for an invalid cursor, or `NotConfirmed`.
    pub async fn find(
        &self,
        wanted: ScanQuery,
        scope: SearchScope,
        (after, limit): (Option<&str>, usize),
    ) -> Aged<ScanSearchReport> {
        let after = after.map(|text| scope.cursor(text)).transpose()?;
        let stale = self.state.reader.confirm().await?;
        let report = self.read(move |view, now_ms| Ok(scope.find(view, &wanted, (after, limit), now_ms)?)).await?;
        Ok((report, stale))
    }

    async fn about<T: Send + 'static>(
        &self,
        image: &ImageRef,
        platform: Option<&str>,
        read: impl FnOnce(SelectedImage, &dyn View, u64) -> Result<T, RegistryError> + Send + 'static,
    ) -> Aged<T> {
        let stale = self.state.reader.confirmed(Some(&image.repo)).await?.stale;
        let (image, platform) = (image.clone(), platform.map(str::to_owned));
        let select = move |view: &dyn View| SelectedImage::read(view, &image, platform.as_deref());
        Ok((self.read(move |view, now_ms| read(select(view)?, view, now_ms)).await?, stale))
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, u64) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (state, now_ms) = (self.state.reader.local(), self.state.reader.now_ms());
        self.state.long_reads.run(move || state.read(|view| read(view, now_ms))).await?
    }
}

fn checked(view: &dyn View, wanted: &ScanningRequest) -> Result<ScanSettingsRow, RegistryError> {
    let database = |text: &str, kind: DatabaseKind| {
        let Ok(ImageRef { repo, reference: Reference::Tag(tag) }) = text.parse() else {
            return Err(invalid(format_args!(
                "invalid database \"{text:.400}\"; give a tag, such as tools/trivy-db:2"
            )));
        };
        let name = TagName { repo, tag };
        database_layer(view, &name, kind)?.map(|_| name).map_err(|reason| ScanError::Conflict(reason).into())
    };
    if wanted.exclude.len() > MAX_EXCLUDED {
        return Err(invalid(format_args!("exclude at most {MAX_EXCLUDED} prefixes")));
    }
    let prefix = |text: &String| RepoPrefix::parse(text).map_err(invalid);
    Ok(ScanSettingsRow {
        excluded: wanted.exclude.iter().map(prefix).collect::<Result<_, _>>()?,
        database: database(&wanted.database, DatabaseKind::Vulnerabilities)?,
        java_database: wanted.java_database.as_ref().map(|text| database(text, DatabaseKind::Java)).transpose()?,
        revision: 0,
    })
}
