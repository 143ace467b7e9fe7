//! The list of downstreams: their states, and whether they have an image.

use crate::link::DownstreamLink;
use crate::questions::ArrivalQuestion;
use crate::report::{DownstreamFailure, DownstreamPass, DownstreamReport, DownstreamState, DownstreamsReport};
use crate::selection::{SendVerdict, TagSelection};
use crate::service::{DownstreamHealth, Downstreams};
use futures::future::{BoxFuture, try_join_all};
use portolan_meta::downstream::{self, DownstreamRow, OpenItem, OpenKind, OpenReason};
use portolan_meta::gate::quarantine_within;
use portolan_meta::keyring::sealed;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_remote::options::realm_origin;
use portolan_registry_sites::SitesSubject;
use portolan_units::time::rfc3339;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const MAX_LISTED: usize = 200;
/// Number of tags of a digest that are looked up there. If none of them has arrived, the image counts as missing.
const MAX_ASKED_TAGS: usize = 16;
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(25);

/// The image about which a client asks.
struct AwaitedImage {
    repo: RepoName,
    digest: Digest,
    /// The requested tag, or all tags of the requested digest.
    tags: Vec<Tag>,
}

impl AwaitedImage {
    fn read(view: &dyn View, ImageRef { repo, reference }: &ImageRef) -> Result<Self, RegistryError> {
        let unknown = || RegistryError::manifest_unknown(repo, reference.clone());
        let id = query::repo(view, repo)?.ok_or_else(unknown)?.id;
        let digest = query::resolve(view, repo, reference)?.ok_or_else(unknown)?.digest;
        quarantine_within(view, repo, &digest)?.map_or(Ok(()), |refusal| Err(GateError::from(refusal)))?;

        let tags = match reference {
            Reference::Tag(tag) => vec![tag.clone()],
            Reference::Digest(_) => {
                query::tags_of(view, id, &digest, usize::MAX)?.into_iter().map(|(tag, _)| tag).collect()
            }
        };
        Ok(Self { repo: repo.clone(), digest, tags })
    }

    /// Returns `None` if the downstream selects none of its tags.
    fn question(&self, selection: TagSelection<'_>) -> Result<Option<ArrivalQuestion>, ViewError> {
        let mut tags = Vec::new();
        for tag in &self.tags {
            if tags.len() < MAX_ASKED_TAGS && !matches!(selection.verdict(&self.repo, tag)?, SendVerdict::Unselected) {
                tags.push(tag.clone());
            }
        }

        let name = selection.row.name.clone();
        Ok((!tags.is_empty()).then(|| ArrivalQuestion { name, repo: self.repo.clone(), tags, image: self.digest }))
    }
}

impl Downstreams {
    /// Lists the downstreams whose prefixes overlap a prefix, or the repository of an image. Each one that selects the
    /// image is asked whether it has it.
    pub fn report(self: &Arc<Self>, subject: SitesSubject) -> BoxFuture<'_, Result<DownstreamsReport, RegistryError>> {
        Box::pin(async move {
            let state = self.node.state.reader.linearizable().await?;
            let (prefix, image) = match subject {
                SitesSubject::Prefix(prefix) => (prefix, None),
                SitesSubject::Image(image) => {
                    ((&image.repo).into(), Some(state.read(|view| AwaitedImage::read(view, &image))?))
                }
            };

            let mut rows = state.read(downstream::downstreams)?;
            rows.retain(|row| row.name.prefix.overlaps(&prefix));
            let reports: Vec<_> = rows.iter().map(|row| self.report_of(row, &prefix, image.as_ref())).collect();
            let downstreams = try_join_all(reports).await?;
            Ok(DownstreamsReport {
                downstreams,
                digest: image.map(|image| image.digest),
                ..DownstreamsReport::default()
            })
        })
    }

    async fn report_of(
        self: &Arc<Self>,
        row: &DownstreamRow,
        prefix: &RepoPrefix,
        image: Option<&AwaitedImage>,
    ) -> Result<DownstreamReport, RegistryError> {
        let reader = &self.node.state.reader;
        let nodes = self.connectors(row)?;
        let mut report = reader.local().read(|view| describe(view, row, prefix, !nodes.is_empty(), reader.now_ms()))?;

        let Some(image) = image else {
            let link = DownstreamLink::new(row.clone(), &self.node, &self.upstreams);
            let prefix = prefix.clone();
            report.selects_tags = Some(link.read_long(move |selection| selection.has_tag_in(&prefix)).await?);
            return Ok(report);
        };

        if let Some(question) = reader.local().read(|view| image.question(TagSelection { view, row }))? {
            let answer = timeout(ARRIVAL_TIMEOUT, self.ask(&nodes, question, Self::find_here)).await;
            let late = || Some(format!("no answer within {} s", ARRIVAL_TIMEOUT.as_secs()));
            report.missing = answer.map_or_else(|_| late(), Result::err);
            report.has_image = Some(report.missing.is_none());
        }
        Ok(report)
    }
}

/// Lists only the items below `prefix`, because the client may have no right to the other repositories.
fn describe(
    view: &dyn View,
    row: &DownstreamRow,
    prefix: &RepoPrefix,
    has_node: bool,
    now_ms: u64,
) -> Result<DownstreamReport, ViewError> {
    let DownstreamHealth { progress, state, error } = DownstreamHealth::read(view, row, has_node)?;
    let items = |kind| downstream::open_items(view, row.id, kind, prefix, MAX_LISTED);
    let failure = |OpenItem { item, reason }| match reason {
        OpenReason::Failed(error) => Some(DownstreamFailure { image: item.to_string(), error }),
        OpenReason::Quarantined | OpenReason::Withdrawn(_) => None,
    };
    let sender = progress.sender.filter(|_| has_node && state != DownstreamState::Paused);

    Ok(DownstreamReport {
        prefix: row.name.prefix.clone(),
        name: row.name.name.clone(),
        revision: row.revision,
        url: row.connection.url(),
        realm: realm_origin(row.connection.realm.as_deref()),
        has_credentials: sealed(view, &downstream::credential_name(&row.name))?.is_some(),
        credential_helper: row.connection.credential_helper.clone(),
        ca: row.connection.ca.clone(),
        allow_hosts: row.connection.allow_hosts.clone(),
        via: row.via.clone(),
        only: row.only.clone(),
        tags: row.tags.clone().map(String::from),
        bytes_per_second: row.bytes_per_second,
        overwrite: row.overwrites,
        no_attachments: row.omits_attachments,
        ignore_never_outside: row.ignores_residency,
        state: state.into(),
        current_as_of: if state == DownstreamState::Current { Some(now_ms) } else { progress.current_ms }.map(rfc3339),
        error,
        failing_since: progress.failing_ms.filter(|_| state == DownstreamState::Failing).map(rfc3339),
        sender: sender.map(|(node, _)| query::node(view, node)).transpose()?.flatten().map(|node| node.name),
        // A new sender repeats the last repository of the previous one.
        pass: progress
            .pass
            .map(|pass| DownstreamPass { done: pass.done.min(pass.total.unwrap_or(0)), total: pass.total }),
        failed: progress.failed,
        failures: items(OpenKind::Failed)?.into_iter().filter_map(failure).collect(),
        withdrawn: items(OpenKind::Withdrawn)?.iter().map(|open| open.item.to_string()).collect(),
        selects_tags: None,
        has_image: None,
        missing: None,
    })
}
