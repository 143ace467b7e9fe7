//! What people look for in a browser: repositories, tags and images. The reports do not count as pulls.
//!
//! `report`: requests and responses. `ranked`: the order of tags. `fields`: manifests and configurations as JSON.
//! `search` and `folders` find names. `copies` and `attached` describe images; `tags` has a page of them, and `details`
//! a single one. `configs`: configurations, which are blobs. `highlights`: latest pushes and critical findings.
//! `tag_order`: other orders than by version. `documents`: READMEs and the values of charts. `untagged`: images
//! without a tag.

mod attached;
mod configs;
mod copies;
mod details;
mod documents;
mod fields;
mod folders;
mod highlights;
mod ranked;
mod report;
mod search;
mod tag_order;
mod tags;
mod untagged;

use configs::{IMAGE_TIME, ImageConfigs, LIST_TIME};
use details::ImageParts;
use highlights::HighlightCache;
use portolan_consensus::StateView;
use portolan_meta::gate;
use portolan_meta::id::RepoId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query::{self, Manifest};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_access::access::Readable;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{FreshView, LongReads, Staleness, StateReader, StateServices};
use portolan_registry_content::pull::{Pulls, missing_manifest};
use portolan_registry_gates::SignatureChecks;
pub use report::{
    ConfigReport, CopyState, CriticalRepo, DocumentReport, DocumentsReport, FolderSummary, FoldersReport, FoundTag,
    HighlightsReport, ImageDetails, LayerReport, PlatformReport, RecentPush, ReferrerReport, SearchReport, TagRegion,
    TagSummary, TagsQuery, TagsReport, UntaggedImage, UntaggedReport,
};
use search::SearchWords;
use std::sync::Arc;
pub use tag_order::{TagOrder, TagPosition};
use tags::TagPage;

/// A report, and whether it may be stale.
#[derive(Clone, Debug)]
pub struct CatalogAnswer<T> {
    pub report: T,
    /// Set if no leader confirmed the report.
    pub stale: Option<Staleness>,
}

/// Finds and describes the content of repositories.
pub struct ImageCatalog {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    pulls: Arc<Pulls>,
    configs: ImageConfigs,
    highlights: HighlightCache,
    signatures: Arc<SignatureChecks>,
}

impl ImageCatalog {
    pub(crate) fn new(state: &StateServices, pulls: &Arc<Pulls>, signatures: &Arc<SignatureChecks>) -> Self {
        let (reader, long_reads) = (Arc::clone(&state.reader), Arc::clone(&state.long_reads));
        let (configs, highlights) = (ImageConfigs::new(pulls), HighlightCache::default());
        Self { reader, long_reads, pulls: Arc::clone(pulls), configs, highlights, signatures: Arc::clone(signatures) }
    }

    /// Finds at most `n` repositories and `n` tags whose names contain all words of a text, and images by the beginning
    /// of their digest. Words end at spaces, `:` and `@`.
    ///
    /// # Errors
    /// `NotConfirmed`, `View`.
    pub async fn search(
        &self,
        text: &str,
        n: usize,
        readable: Readable,
    ) -> Result<CatalogAnswer<SearchReport>, RegistryError> {
        let (wanted, readable) = (SearchWords::parse(text), prefixes(readable));
        self.read_all(move |view| search::search(view, &wanted, n, &readable)).await
    }

    /// At most `n` folders of repositories directly below a prefix, after the folder `after`.
    ///
    /// # Errors
    /// `NotConfirmed`, `View`.
    pub async fn folders(
        &self,
        prefix: &RepoPrefix,
        after: Option<&str>,
        n: usize,
        readable: Readable,
    ) -> Result<CatalogAnswer<FoldersReport>, RegistryError> {
        let (prefix, after, readable) = (prefix.clone(), after.map(str::to_owned), prefixes(readable));
        self.read_all(move |view| folders::folders(view, &prefix, after.as_deref(), n, &readable)).await
    }

    /// At most `n` repositories at any depth below a prefix that have a trash, after the repository `after`.
    ///
    /// # Errors
    /// `NotConfirmed`, `View`.
    pub async fn with_trash(
        &self,
        prefix: &RepoPrefix,
        after: Option<&str>,
        n: usize,
        readable: Readable,
    ) -> Result<CatalogAnswer<FoldersReport>, RegistryError> {
        let prefix = prefix.clone();
        let after = after.map(str::to_owned);
        self.read_all(move |view| folders::with_trash(view, &prefix, after.as_deref(), n, &prefixes(readable))).await
    }

    /// The latest pushes and the critical findings, from the state of this node.
    ///
    /// # Errors
    /// `View`.
    pub async fn highlights(&self, readable: Readable) -> Result<HighlightsReport, RegistryError> {
        self.highlights.report(&self.reader, &self.long_reads, prefixes(readable)).await
    }

    /// A page of the tags of a repository, with their images.
    ///
    /// # Errors
    /// `RepoUnknown`, `NotConfirmed`, `View`.
    pub async fn tags(&self, wanted: &TagsQuery) -> Result<CatalogAnswer<TagsReport>, RegistryError> {
        let repo = &wanted.repo;
        let (id, stale) = self.find_repo(repo).await?;
        let (view, page, observed) = (self.reader.local(), wanted.clone(), self.reader.observed_states()?);
        let read = move || view.read(|view| TagPage::read(view, id, &page, observed));
        let TagPage { mut report, configs } = self.long_reads.run(read).await??;
        let digests: Vec<Digest> = configs.iter().map(|(_, config)| *config).collect();
        let images: Vec<Digest> = report.tags.iter().map(|tag| tag.digest).collect();
        let (platforms, verdicts) =
            tokio::join!(self.configs.platforms(repo, &digests), self.signatures.reports(repo, &images, LIST_TIME));
        for (tag, verdict) in report.tags.iter_mut().zip(verdicts?) {
            (tag.signer, tag.signature_state) = (verdict.signer().map(str::to_owned), verdict.state);
        }
        for (position, config) in configs {
            let platform = platforms.get(&config).and_then(Option::as_ref);
            report.tags[position].platforms.extend(platform.map(ToString::to_string));
        }
        Ok(CatalogAnswer { report, stale })
    }

    /// At most `n` images of a repository that have no tag, after the digest `after`.
    ///
    /// # Errors
    /// `RepoUnknown`, `NotConfirmed`, `View`.
    pub async fn untagged(
        &self,
        repo: RepoName,
        after: Option<Digest>,
        n: usize,
    ) -> Result<CatalogAnswer<UntaggedReport>, RegistryError> {
        let (id, stale) = self.find_repo(&repo).await?;
        let view = self.reader.local();
        let read = move || view.read(|view| untagged::untagged(view, &repo, id, after, n));
        Ok(CatalogAnswer { report: self.long_reads.run(read).await??, stale })
    }

    /// The parts of an image: its platforms, layers, configuration, and what refers to it.
    ///
    /// # Errors
    /// `ManifestUnknown`, `Deletion` (the image is in the trash), `NotConfirmed`, `View`.
    pub async fn details(&self, image: &ImageRef) -> Result<CatalogAnswer<ImageDetails>, RegistryError> {
        let repo = &image.repo;
        let ((id, manifest), stale) = self.find(image).await?;
        let (view, name) = (self.reader.local(), repo.clone());
        let read = move || view.read(|view| ImageParts::read(view, (&name, id), manifest));
        let parts = self.long_reads.run(read).await??;
        let config = match &parts.config {
            Some(digest) => self.configs.config(repo, digest).await,
            None => None,
        };
        let mut report = parts.into_report(config.as_ref());
        report.verification = self.signatures.reports(repo, &[report.digest], IMAGE_TIME).await?.pop();
        Ok(CatalogAnswer { report, stale })
    }

    /// The README of an artifact, and the values of a Helm chart.
    ///
    /// # Errors
    /// As [`Self::details`].
    pub async fn documents(&self, image: &ImageRef) -> Result<CatalogAnswer<DocumentsReport>, RegistryError> {
        let ((_, manifest), stale) = self.find(image).await?;
        let quarantine = self.reader.local().read(|view| gate::quarantine(view, &image.repo, &manifest.digest))?;
        let find = move || documents::find_layer(fields::layers(&fields::parse(&manifest.bytes)));
        let unread = |reason| DocumentsReport { documents: Vec::new(), error: Some(reason) };
        let report = match self.long_reads.run(find).await? {
            None => DocumentsReport::default(),
            Some(_) if quarantine.is_some() => unread("the image is quarantined".to_owned()),
            Some(layer) => match documents::read_layer(&self.pulls, &image.repo, &layer).await {
                Ok(bytes) => self.long_reads.run(move || documents::unpack(&layer, &bytes)).await?,
                Err(reason) => unread(reason),
            },
        };
        Ok(CatalogAnswer { report, stale })
    }

    async fn find_repo(&self, repo: &RepoName) -> Result<(RepoId, Option<Staleness>), RegistryError> {
        let lookup = |view: &StateView| Ok(view.read(|view| query::repo(view, repo))?.filter(|row| row.ever_held));
        let (row, stale) = self.reader.find(repo, lookup, |_| RegistryError::RepoUnknown(repo.clone())).await?;
        Ok((row.id, stale))
    }

    async fn find(&self, image: &ImageRef) -> Result<((RepoId, Manifest), Option<Staleness>), RegistryError> {
        let ImageRef { repo, reference } = image;
        let lookup = |view: &StateView| Ok(view.read(|view| find_image(view, image))?);
        let missing = |view: &StateView| view.read(|view| missing_manifest(view, repo, reference));
        self.reader.find(repo, lookup, missing).await
    }

    /// Reads across all repositories.
    async fn read_all<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<CatalogAnswer<T>, RegistryError> {
        let FreshView { view, stale, .. } = self.reader.confirmed(None).await?;
        let report = self.long_reads.run(move || view.read(read)).await??;
        Ok(CatalogAnswer { report, stale })
    }
}

fn find_image(view: &dyn View, image: &ImageRef) -> Result<Option<(RepoId, Manifest)>, ViewError> {
    let Some(repo) = query::repo(view, &image.repo)? else { return Ok(None) };
    Ok(query::resolve(view, &image.repo, &image.reference)?.map(|manifest| (repo.id, manifest)))
}

/// The prefixes that a client may read, none below another one.
fn prefixes(readable: Readable) -> Vec<RepoPrefix> {
    match readable {
        Readable::All => vec![RepoPrefix::default()],
        Readable::Below(prefixes) => prefixes,
    }
}

#[cfg(test)]
mod tests;
