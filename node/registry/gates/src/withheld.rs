//! Lists the images that gates withhold in caches, and lets single ones pass.

use crate::admin::invalid;
use crate::report::{OverrideReport, WithheldImage, WithheldReport};
use portolan_meta::cache_gate::{self, ImageRecord, WaitingEntry, WaitingSubject, WaitingTag};
use portolan_meta::gate::{GateRow, quarantine_within};
use portolan_meta::level::CACHE_GATES;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{Staleness, StateServices};
use portolan_registry_base::telemetry::gate_decisions;
use portolan_registry_content::gating::GateOverride;
use portolan_registry_upstreams::Upstreams;
use portolan_units::time::rfc3339;
use std::sync::Arc;

/// A page ends after this many rows, or with the row that completes this many images.
const PAGE: usize = 512;
const UNEXAMINED: &str = "no pull or import has examined it yet";
const OVERRIDDEN: &str = "a maintainer has overridden the gates, so the next pull moves the tag";
const REPLACED: &str = "the upstream has replaced it with a newer image";

pub struct WithheldImages {
    pub(crate) state: StateServices,
    pub(crate) upstreams: Arc<Upstreams>,
}

impl WithheldImages {
    /// Returns one page of the images below a prefix, as far as the client may read them.
    pub async fn list(
        &self,
        wanted: &RepoPrefix,
        readable: &[RepoPrefix],
        after: Option<&str>,
    ) -> Result<(WithheldReport, Option<Staleness>), RegistryError> {
        let stale = self.state.reader.confirm().await?;
        let long = self.upstreams.long_name_of_prefix(wanted);
        let wanted: Vec<RepoPrefix> = [wanted.clone()].into_iter().chain(long.as_ref().map(RepoPrefix::from)).collect();

        let prefixes = common_prefixes(&wanted, readable);
        let state = self.state.reader.local();
        let after = after.unwrap_or_default().to_owned();
        let report = self.state.long_reads.run(move || state.read(|view| page(view, &prefixes, &after))).await??;
        Ok((report, stale))
    }

    /// Returns the names of a repository, to which its gates may belong.
    pub fn names(&self, repo: &RepoName) -> Result<Vec<RepoName>, RegistryError> {
        Ok(self.state.reader.local().read(|view| cache_gate::names(view, repo))?)
    }

    /// Lets an image and its platforms pass the gates of their cache from now on.
    pub async fn override_gates(
        &self,
        ImageRef { repo, reference }: &ImageRef,
        client: &GateOverride,
        is_dry_run: bool,
    ) -> Result<OverrideReport, RegistryError> {
        let Reference::Digest(digest) = *reference else {
            return Err(invalid(format_args!(
                "the upstream can move the tag {reference}; give {repo}@DIGEST, as `portolan gate withheld` shows it"
            )));
        };

        let state = self.state.reader.at_level(CACHE_GATES, "gates for caches").await?;
        let gates = state.read(|view| cache_gate::gates(view, repo))?;
        let Some(upstream) = self.upstreams.of(repo)?.filter(|_| !gates.is_empty()) else {
            let reason = format!("no gate checks {repo} as a cache; see `portolan gate ls` and `portolan upstream ls`");
            return Err(GateError::Unknown(reason).into());
        };

        let is_maintained = |gate: &&GateRow| client.prefixes.iter().any(|own| own.contains(&gate.prefix));
        if let Some(gate) = gates.iter().find(|gate| !is_maintained(gate)) {
            let reason = format!("an override needs the role maintainer on {:?}", gate.prefix.as_str());
            return Err(GateError::Denied(reason).into());
        }

        upstream.override_gates(repo, digest, is_dry_run).await?;
        gate_decisions("overridden").increment(u64::from(!is_dry_run));

        let quarantine = self.state.reader.local().read(|view| quarantine_within(view, repo, &digest))?;
        let warnings = quarantine.map(|refusal| format!("{refusal}; an override lifts no quarantine"));
        let gates = gates.iter().map(|gate| gate.prefix.to_string()).collect();
        Ok(OverrideReport { repo: repo.to_string(), digest, gates, warnings: Vec::from_iter(warnings) })
    }
}

/// The repositories that two lists of prefixes have in common, as disjoint prefixes in the order of their entries. No
/// other row is read, so not even a cursor reveals a name.
fn common_prefixes(wanted: &[RepoPrefix], readable: &[RepoPrefix]) -> Vec<RepoPrefix> {
    let mut common = Vec::new();
    for one in wanted {
        let overlapping = readable.iter().filter(|other| one.overlaps(other));
        common.extend(overlapping.map(|other| if one.contains(other) { other } else { one }).cloned());
    }

    common.sort_by_cached_key(cache_gate::first_position);
    common.dedup_by(|inner, outer| outer.contains(inner));
    common
}

fn page(view: &dyn View, prefixes: &[RepoPrefix], after: &str) -> Result<WithheldReport, ViewError> {
    let mut images = Vec::new();
    let mut rows = 0;
    for prefix in prefixes {
        for entry in cache_gate::waiting(view, prefix, after, PAGE - rows)? {
            images.extend(describe(view, &entry)?);
            rows += 1;
            if rows == PAGE || images.len() >= PAGE {
                return Ok(WithheldReport { images, next: Some(entry.position) });
            }
        }
    }
    Ok(WithheldReport { images, next: None })
}

/// Rows outlast the gates that have caused them, until the next request. These are left out.
fn describe(
    view: &dyn View,
    WaitingEntry { repo, subject, .. }: &WaitingEntry,
) -> Result<Vec<WithheldImage>, ViewError> {
    let gates = cache_gate::enforced_gates(view, repo)?;
    match subject {
        WaitingSubject::Tag(tag, row) => {
            let served = query::tag(view, repo, tag)?.map(|row| row.digest);
            let was_served = served.is_some() || has_history(view, repo, tag)?;
            if !gates.iter().any(|gate| gate.selects(tag) && (was_served || gate.checks_first_pulls())) {
                return Ok(Vec::new());
            }

            let mut images = images_of_tag((repo, tag, served), row);
            if let Some(current) = images.first_mut()
                && ImageRecord::read(view, repo, &current.digest)?.is_overridden()
            {
                OVERRIDDEN.clone_into(&mut current.reason);
            }
            Ok(images)
        }
        // Without a reason, nobody has asked for it by its digest.
        WaitingSubject::Manifest { digest, reason } if !reason.is_empty() => {
            let record = ImageRecord::read(view, repo, digest)?;
            let image = WithheldImage {
                repo: repo.to_string(),
                tag: None,
                digest: *digest,
                served_digest: None,
                first_seen_at: rfc3339(record.first_seen_ms.unwrap_or_default()),
                reason: reason.clone(),
            };
            let is_withheld = record.served.is_none() && gates.iter().any(GateRow::checks_first_pulls);
            Ok(Vec::from_iter(is_withheld.then_some(image)))
        }
        WaitingSubject::Manifest { .. } => Ok(Vec::new()),
    }
}

fn has_history(view: &dyn View, repo: &RepoName, tag: &Tag) -> Result<bool, ViewError> {
    let Some(row) = query::repo(view, repo)? else { return Ok(false) };
    Ok(!query::tag_moves(view, row.id, tag, 1)?.is_empty())
}

fn images_of_tag((repo, tag, served): (&RepoName, &Tag, Option<Digest>), row: &WaitingTag) -> Vec<WithheldImage> {
    let current = if row.reason.is_empty() { UNEXAMINED } else { &row.reason };
    let reasons = [current].into_iter().chain(std::iter::repeat(REPLACED));

    let images = row.images.iter().rev().zip(reasons).map(|(image, reason)| WithheldImage {
        repo: repo.to_string(),
        tag: Some(tag.to_string()),
        digest: image.digest,
        served_digest: served,
        first_seen_at: rfc3339(image.first_seen_ms),
        reason: reason.to_owned(),
    });
    images.collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RepoPrefix, common_prefixes};

    fn prefixes(names: &[&str]) -> Vec<RepoPrefix> {
        names.iter().map(|name| RepoPrefix::parse(name).unwrap()).collect()
    }

    #[test]
    fn common_prefixes_are_disjoint_and_in_the_order_of_their_rows() {
        let readable = prefixes(&["hub/a/x", "quay", "hub/a", "hub/a-b"]);
        assert_eq!(common_prefixes(&prefixes(&["hub"]), &readable), prefixes(&["hub/a-b", "hub/a"]));
        assert_eq!(common_prefixes(&prefixes(&["hub/a/y"]), &readable), prefixes(&["hub/a/y"]));
        assert_eq!(common_prefixes(&prefixes(&["ghcr"]), &readable), []);
    }
}
