//! Holds: images that neither clients nor retention rules can delete.

use super::collection::writer::DeletionWriter;
use super::digest_search::{DigestMatches, find_everywhere};
use super::report::{ActiveHold, HoldReport, HoldRequest, HoldsReport};
use portolan_consensus::Consensus;
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion;
use portolan_meta::id::RepoId;
use portolan_meta::limits::{HOLDS_PER_COMMAND, LIFECYCLE_MS};
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{HoldRow, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{LongReads, StateReader, StateServices, refused};
use portolan_registry_base::tasks::outcome;
use portolan_units::time::rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Maximum length of the name of a hold, in bytes.
const NAME_BYTES: usize = 128;
/// Maximum length of the reason for a hold, in bytes.
const REASON_BYTES: usize = 1_024;
/// Largest page of the list, and number of rows per read.
const PAGE: usize = 1_000;

/// Place in the list: the repository, the digest of the image, and the name of the hold.
type HoldPosition = (RepoName, Digest, String);

/// Images by the end and the reason that their hold gets.
type HoldGroups = BTreeMap<(Option<u64>, String), Vec<Digest>>;

/// Protection of images from deletion.
pub struct ImageHolds {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    writer: DeletionWriter,
}

/// The images of a request.
#[derive(Debug, Default, PartialEq, Eq)]
struct HeldImages {
    names: Vec<String>,
    digests: Vec<Digest>,
    unknown: Vec<String>,
}

impl ImageHolds {
    pub fn new(consensus: &Arc<Consensus>, state: &StateServices) -> Self {
        let StateServices { reader, long_reads, writer, .. } = state;
        Self {
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            writer: DeletionWriter::new(consensus, reader, writer),
        }
    }

    /// The current holds below a prefix: at most `n`, and at most 1,000. `after` is [`HoldsReport::next`] of the
    /// previous page.
    ///
    /// # Errors
    /// `Deletion` (`after` is invalid), `NotConfirmed`.
    pub async fn list(&self, prefix: &RepoPrefix, after: Option<&str>, n: usize) -> Result<HoldsReport, RegistryError> {
        let after = after.map(|after| position(after, prefix)).transpose()?;
        let (state, prefix, now_ms) = (self.reader.linearizable().await?, prefix.clone(), self.writer.now_ms());
        let read = move |view: &dyn View| page_of(view, &prefix, after, (now_ms, n.clamp(1, PAGE)));
        Ok(self.long_reads.run(move || state.read(read)).await??)
    }

    /// Protects images of a repository. Images that it does not have are reported, and do not stop the others.
    ///
    /// # Errors
    /// `Deletion` (the request is invalid, or the upgrade is not finished), `NotConfirmed`, `NoQuorum`.
    pub async fn hold(&self, repo: &RepoName, request: &HoldRequest, by: &str) -> Result<HoldReport, RegistryError> {
        check(&request.name, request.for_ms.flatten(), &request.reason)?;
        let (state, wanted, from) = (self.reader.linearizable().await?, request.images.clone(), repo.clone());
        let find = move || {
            state.read(|view| Ok::<_, ViewError>((find_images(view, &from, &wanted)?, query::repo(view, &from)?)))
        };
        let (HeldImages { names, digests, unknown }, row) = outcome(spawn_blocking(find)).await??;
        let until = self.hold_all(repo, &digests, request, by).await?;
        let missing = if row.is_some() { unknown.clone() } else { Vec::new() };
        Ok(HoldReport { name: request.name.clone(), images: names, unknown, missing, denied: Vec::new(), until })
    }

    /// Protects the images with these digests of a manifest, a platform or a configuration, in each repository that
    /// `may_hold` permits. Container runtimes report an image by any of them, and under any name that it ever had there.
    /// A digest that only other repositories below the `readable` prefixes have is reported as denied.
    ///
    /// # Errors
    /// As [`Self::hold`].
    pub async fn hold_everywhere(
        &self,
        request: &HoldRequest,
        by: &str,
        readable: Vec<RepoPrefix>,
        may_hold: impl Fn(&RepoName) -> Result<bool, RegistryError> + Send + 'static,
    ) -> Result<HoldReport, RegistryError> {
        check(&request.name, request.for_ms.flatten(), &request.reason)?;
        let wanted: BTreeSet<Digest> = request.images.iter().filter_map(|text| text.parse().ok()).collect();
        let state = self.reader.linearizable().await?;
        let find = move || {
            state.read(|view| {
                let permitted = find_everywhere(view, &wanted, &may_hold)?;
                let rest = wanted.difference(&permitted.known).copied().collect();
                let is_only_readable =
                    |repo: &RepoName| Ok(readable.iter().any(|prefix| prefix.covers(repo)) && !may_hold(repo)?);
                Ok::<_, RegistryError>((permitted, find_everywhere(view, &rest, is_only_readable)?.known))
            })
        };
        let (DigestMatches { images: repos, known }, denied) = self.long_reads.run(find).await??;

        let mut images = Vec::new();
        let mut until = None;
        for (repo, digests) in repos {
            until = self.hold_all(&repo, &digests, request, by).await?.into_iter().chain(until).min();
            images.extend(digests.iter().map(|digest| format!("{repo}@{digest}")));
        }
        let unknown = request.images.iter().filter(|text| !text.parse().is_ok_and(|digest| known.contains(&digest)));
        Ok(HoldReport {
            name: request.name.clone(),
            images,
            unknown: unknown.cloned().collect(),
            missing: Vec::new(),
            denied: denied.iter().map(ToString::to_string).collect(),
            until,
        })
    }

    /// Holds manifests of a repository, and returns the earliest end of their holds.
    async fn hold_all(
        &self,
        repo: &RepoName,
        digests: &[Digest],
        request: &HoldRequest,
        by: &str,
    ) -> Result<Option<String>, RegistryError> {
        if digests.is_empty() {
            return Ok(None);
        }

        let HoldRequest { name, for_ms, reason, .. } = request;
        let now_ms = self.writer.now_ms();
        let wanted_end = for_ms.map(|for_ms| for_ms.map(|for_ms| self.writer.end_ms(for_ms, LIFECYCLE_MS)));

        let mut groups = HoldGroups::new();
        for (digest, current) in self.current_holds(repo, digests, name).await? {
            let until_ms = wanted_end.unwrap_or_else(|| current.as_ref().and_then(|hold| hold.until_ms));
            let reason = current.filter(|_| reason.is_empty()).map_or_else(|| reason.clone(), |hold| hold.reason);
            groups.entry((until_ms, reason)).or_default().push(digest);
        }
        let earliest_ms = groups.keys().filter_map(|(until_ms, _)| *until_ms).min();

        for ((until_ms, reason), digests) in groups {
            let hold = HoldRow { until_ms, by: by.to_owned(), reason, at_ms: now_ms };
            for part in digests.chunks(HOLDS_PER_COMMAND) {
                let digests = part.to_vec();
                let repo = repo.clone();
                self.change(DeletionCommand::Hold { repo, digests, name: name.clone(), hold: hold.clone() }).await?;
            }
        }
        tracing::info!(%repo, name, by, images = digests.len(), "images are held");
        Ok(earliest_ms.map(rfc3339))
    }

    /// Returns each manifest with its hold of this name, unless that has expired. The caller has confirmed the state.
    async fn current_holds(
        &self,
        repo: &RepoName,
        digests: &[Digest],
        name: &str,
    ) -> Result<Vec<(Digest, Option<HoldRow>)>, RegistryError> {
        let state = self.reader.local();
        let now_ms = self.writer.now_ms();
        let repo = repo.clone();
        let digests = digests.to_vec();
        let name = name.to_owned();

        let read = move |view: &dyn View| {
            let id = query::repo(view, &repo)?.map(|row| row.id);
            let now_ms = deletion::protection_time_ms(view, now_ms)?;
            let mut found = Vec::new();
            for digest in digests {
                let holds = id.map(|repo| deletion::holds(view, &ManifestPlace { repo, digest })).transpose()?;
                let own = holds.into_iter().flatten().find(|(known, hold)| *known == name && hold.protects_at(now_ms));
                found.push((digest, own.map(|(_, hold)| hold)));
            }
            Ok::<_, ViewError>(found)
        };
        Ok(outcome(spawn_blocking(move || state.read(read))).await??)
    }

    /// Ends a hold on an image.
    ///
    /// # Errors
    /// `ManifestUnknown`, `NotConfirmed`, `NoQuorum`.
    pub async fn release(&self, image: &ImageRef, name: &str) -> Result<HoldReport, RegistryError> {
        let held = self.reader.linearizable().await?.read(|view| find_hold(view, image, name))?;
        let Some((digest, is_held)) = held else {
            return Err(RegistryError::manifest_unknown(&image.repo, image.reference.clone()));
        };
        let (mut images, mut unknown) = (Vec::new(), Vec::new());
        if is_held {
            let (repo, name) = (image.repo.clone(), name.to_owned());
            self.change(DeletionCommand::Release { repo, digests: vec![digest], name }).await?;
            tracing::info!(%image, "the hold of an image has ended");
            images.push(image.to_string());
        } else {
            unknown.push(image.reference.to_string());
        }
        Ok(HoldReport {
            name: name.to_owned(),
            images,
            missing: unknown.clone(),
            unknown,
            denied: Vec::new(),
            until: None,
        })
    }

    async fn change(&self, command: DeletionCommand) -> Result<(), RegistryError> {
        let name = command.name();
        match self.writer.propose(command).await? {
            Outcome::Done => Ok(()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome(name)),
        }
    }
}

fn check(name: &str, for_ms: Option<u64>, reason: &str) -> Result<(), DeletionError> {
    let invalid = |what, reason| Err(DeletionError::Invalid { what, reason });
    if !is_hold_name(name) {
        let rule = "use 1 to 128 letters, digits, dots, dashes or underscores";
        return invalid("name of a hold", format!("{name:?}; {rule}"));
    }
    if for_ms.is_some_and(|for_ms| !(1..=LIFECYCLE_MS).contains(&for_ms)) {
        return invalid("for_ms", format!("{}; use 1 to {LIFECYCLE_MS} (ten years)", for_ms.unwrap_or_default()));
    }
    if reason.len() > REASON_BYTES {
        return invalid("reason", format!("it has {} bytes, but at most {REASON_BYTES} are allowed", reason.len()));
    }
    Ok(())
}

fn is_hold_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Finds the images with these tags or digests.
fn find_images(view: &dyn View, repo: &RepoName, references: &[String]) -> Result<HeldImages, ViewError> {
    let mut found = HeldImages::default();
    for text in references {
        let reference = text.parse::<Reference>().ok();
        let image = reference.map(|reference| ImageRef { repo: repo.clone(), reference });
        match image.as_ref().map(|image| find_digest(view, image)).transpose()?.flatten() {
            Some(digest) => {
                found.names.extend(image.map(|image| image.to_string()));
                found.digests.push(digest);
            }
            None => found.unknown.push(text.clone()),
        }
    }
    Ok(found)
}

/// The manifest that a reference names, or named before its deletion. A hold keeps an image in the trash too.
fn find_digest(view: &dyn View, image: &ImageRef) -> Result<Option<Digest>, ViewError> {
    let Some(repo) = query::repo(view, &image.repo)?.map(|repo| repo.id) else { return Ok(None) };
    let digest = match &image.reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(tag) => match query::tag(view, &image.repo, tag)? {
            Some(row) => Some(row.digest),
            None => {
                deletion::trashed_reference(view, &image.repo, &image.reference)?.map(|entry| entry.manifest.digest)
            }
        },
    };
    let Some(digest) = digest else { return Ok(None) };
    Ok(deletion::stored_manifest(view, &ManifestPlace { repo, digest })?.map(|_| digest))
}

/// The manifest that a reference names, and whether it has a hold with this name.
fn find_hold(view: &dyn View, image: &ImageRef, name: &str) -> Result<Option<(Digest, bool)>, ViewError> {
    let (Some(repo), Some(digest)) = (query::repo(view, &image.repo)?, find_digest(view, image)?) else {
        return Ok(None);
    };
    let holds = deletion::holds(view, &ManifestPlace { repo: repo.id, digest })?;
    Ok(Some((digest, holds.iter().any(|(known, _)| known == name))))
}

/// Parses `next` of a page, such as `team/app@sha256:…:prod-eu`.
fn position(text: &str, prefix: &RepoPrefix) -> Result<HoldPosition, DeletionError> {
    let parsed = text.split_once('@').and_then(|(repo, rest)| {
        let (digest, name) = rest.rsplit_once(':')?;
        Some((repo.parse::<RepoName>().ok()?, digest.parse::<Digest>().ok()?, name.to_owned()))
    });
    // The client may have no right to see the holds of other repositories.
    let parsed = parsed.filter(|(repo, _, _)| prefix.covers(repo));
    let reason = "it must be `next` of the previous page";
    parsed.ok_or_else(|| DeletionError::Invalid { what: "after", reason: reason.to_owned() })
}

fn page_of(
    view: &dyn View,
    prefix: &RepoPrefix,
    after: Option<HoldPosition>,
    (now_ms, n): (u64, usize),
) -> Result<HoldsReport, ViewError> {
    let (mut holds, mut last) = (Vec::new(), None);
    if let Some((repo, digest, name)) = after {
        if let Some(row) = query::repo(view, &repo)? {
            add_holds(view, (&repo, row.id), Some((digest, name)), (now_ms, n), &mut holds)?;
        }
        last = Some(repo);
    }
    let mut repos = deletion::all_repos_below(view, prefix, last.as_ref());
    while holds.len() <= n
        && let Some((repo, row)) = repos.next().transpose()?
    {
        add_holds(view, (&repo, row.id), None, (now_ms, n), &mut holds)?;
    }
    let has_more = holds.len() > n;
    holds.truncate(n);
    let next = holds.last().filter(|_| has_more).map(|hold| format!("{}:{}", hold.image, hold.name));
    Ok(HoldsReport { holds, next })
}

/// Adds the current holds in a repository until there are more than `n`, which shows that there is a next page.
fn add_holds(
    view: &dyn View,
    (repo, id): (&RepoName, RepoId),
    mut after: Option<(Digest, String)>,
    (now_ms, n): (u64, usize),
    holds: &mut Vec<ActiveHold>,
) -> Result<(), ViewError> {
    let now_ms = deletion::protection_time_ms(view, now_ms)?;
    while holds.len() <= n {
        let page = deletion::holds_in(view, id, after.as_ref(), PAGE)?;
        for (digest, name, hold) in &page {
            if holds.len() > n || !hold.protects_at(now_ms) {
                continue;
            }
            holds.push(ActiveHold {
                image: format!("{repo}@{digest}"),
                tag: query::tags_of(view, id, digest, 1)?.pop().map(|(tag, _)| tag.to_string()),
                name: name.clone(),
                reason: hold.reason.clone(),
                by: hold.by.clone(),
                held_at: rfc3339(hold.at_ms),
                until: hold.until_ms.map(rfc3339),
            });
        }
        if page.len() < PAGE {
            break;
        }
        after = page.into_iter().next_back().map(|(digest, name, _)| (digest, name));
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, LIFECYCLE_MS, REASON_BYTES, RepoPrefix, check, position};

    #[test]
    fn a_position_in_the_list_must_be_below_the_prefix() {
        let next = format!("team/app@{}:prod-eu", Digest::sha256_of(b"x"));
        for (prefix, text, is_valid) in [
            ("", next.as_str(), true),
            ("team", &next, true),
            ("team/app", &next, true),
            ("secret", &next, false),
            ("team", "team/app", false),
            ("team", "team/app@sha256:00:prod-eu", false),
        ] {
            let found = position(text, &RepoPrefix::parse(prefix).unwrap());
            assert_eq!(found.is_ok(), is_valid, "{prefix:?} {text}");
        }
    }

    #[test]
    fn an_invalid_hold_is_refused_with_the_reason() {
        let long = "x".repeat(REASON_BYTES + 1);
        for (name, for_ms, reason, expected) in [
            ("prod-eu", None, "", None),
            ("prod_eu.1", Some(LIFECYCLE_MS), "incident", None),
            ("", None, "", Some("invalid name of a hold: \"\"")),
            ("prod eu", None, "", Some("invalid name of a hold: \"prod eu\"")),
            ("prod", Some(0), "", Some("invalid for_ms: 0; use 1 to")),
            ("prod", Some(LIFECYCLE_MS + 1), "", Some("invalid for_ms: 315360000001; use 1 to")),
            ("prod", None, long.as_str(), Some("invalid reason: it has 1025 bytes")),
        ] {
            let error = check(name, for_ms, reason).err().map(|error| error.to_string());
            match expected {
                None => assert_eq!(error, None, "{name:?} {for_ms:?}"),
                Some(expected) => assert!(error.as_ref().is_some_and(|error| error.starts_with(expected)), "{error:?}"),
            }
        }
    }
}
