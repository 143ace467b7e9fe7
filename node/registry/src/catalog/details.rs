//! Everything about one image.

use super::attached::referrers;
use super::copies::{CopyFinder, listed_bytes};
use super::fields;
use super::report::{ImageDetails, PlatformReport};
use portolan_meta::gate;
use portolan_meta::id::RepoId;
use portolan_meta::query::{self, Manifest};
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_deletion::retention;
use portolan_units::time::rfc3339;
use serde_json::Value;

/// Maximum number of entries in each list.
const ENTRIES: usize = 1_000;

/// The details of an image, before its configuration is read.
pub(super) struct ImageParts {
    details: ImageDetails,
    /// The configuration of a container image.
    pub(super) config: Option<Digest>,
}

impl ImageParts {
    pub(super) fn read(
        view: &dyn View,
        (name, repo): (&RepoName, RepoId),
        manifest: Manifest,
    ) -> Result<Self, ViewError> {
        let Manifest { digest, row, bytes, .. } = manifest;
        let content = fields::parse(&bytes);
        let pulled_ms = retention::ages(view, &ManifestPlace { repo, digest }, &row)?.pulled_ms;
        let tags = query::tags_of(view, repo, &digest, ENTRIES + 1)?;
        let mut platforms = Vec::new();
        for (platform, digest) in fields::platforms(&content).take(ENTRIES + 1) {
            let bytes = query::manifest_row(view, repo, &digest)?.map_or(0, |row| listed_bytes(&row));
            platforms.push(PlatformReport { platform, digest, bytes });
        }
        let details = ImageDetails {
            repository: name.to_string(),
            digest,
            artifact_type: fields::artifact_type(&row),
            subject: row.subject,
            bytes: CopyFinder::new(view, name)?.copies(&digest, &row)?.bytes,
            pushed_at: rfc3339(row.at_ms),
            pulled_at: (pulled_ms > 0).then(|| rfc3339(pulled_ms)),
            tags: tags.into_iter().map(|(tag, _)| tag.to_string()).collect(),
            annotations: fields::texts(&content["annotations"]),
            platforms,
            layers: fields::layers(&content),
            config: None,
            referrers: referrers(view, (name, repo), &digest, ENTRIES + 1)?,
            verification: None,
            quarantine: gate::quarantine(view, name, &digest)?.as_ref().map(Into::into),
            truncated: false,
            media_type: row.media_type,
        };
        Ok(Self { details, config: fields::image_config(&content) })
    }

    /// The report, with what the configuration says.
    pub(super) fn into_report(self, config: Option<&Value>) -> ImageDetails {
        let mut details = self.details;
        if let Some(config) = config {
            let commands = fields::commands(config);
            // Otherwise nobody knows which step created which layer.
            if commands.len() == details.layers.len() {
                details.layers.iter_mut().zip(commands).for_each(|(layer, command)| layer.command = command);
            }
            details.config = fields::config(config);
        }
        details.truncated |= cut(&mut details.tags);
        details.truncated |= cut(&mut details.platforms);
        details.truncated |= cut(&mut details.layers);
        details.truncated |= cut(&mut details.referrers);
        details
    }
}

/// Shortens a list. Returns whether it was too long.
fn cut<T>(entries: &mut Vec<T>) -> bool {
    let is_long = entries.len() > ENTRIES;
    entries.truncate(ENTRIES);
    is_long
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ENTRIES, ImageDetails, ImageParts, query};
    use crate::catalog::LayerReport;
    use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};
    use serde_json::{Value, json};

    /// An image with this number of layers.
    fn parts(layers: usize) -> ImageParts {
        let mut registry = TestRegistry::new();
        registry.push("app", "image", &[("base", 100)], &["v1", "latest"]);
        let name = "app".parse().unwrap();
        let repo = query::repo(&registry.state, &name).unwrap().unwrap().id;
        let manifest = query::manifest(&registry.state, &name, &digest("image")).unwrap().unwrap();
        let mut parts = ImageParts::read(&registry.state, (&name, repo), manifest).unwrap();
        let layer = LayerReport {
            digest: digest("base"),
            media_type: String::new(),
            bytes: 1,
            command: None,
            title: None,
            model_path: None,
        };
        parts.details.layers = vec![layer; layers];
        parts
    }

    fn commands(details: &ImageDetails) -> Vec<Option<&str>> {
        details.layers.iter().map(|layer| layer.command.as_deref()).collect()
    }

    #[test]
    fn layers_have_their_commands_if_the_history_is_complete() {
        let config = json!({"history": [{"created_by": "ADD"}, {"created_by": "ENV", "empty_layer": true}]});
        let details = parts(1).into_report(Some(&config));
        assert_eq!((details.tags.len(), details.bytes, details.truncated), (2, 100, false));
        assert_eq!((commands(&details), details.config.is_some()), (vec![Some("ADD")], true));
        let details = parts(2).into_report(Some(&config));
        assert!(commands(&details).iter().all(Option::is_none), "{details:?}");
        assert!(parts(1).into_report(None).config.is_none());
        assert!(parts(1).into_report(Some(&Value::Null)).config.is_none());
    }

    #[test]
    fn long_lists_are_cut() {
        let details = parts(ENTRIES + 1).into_report(None);
        assert_eq!((details.layers.len(), details.truncated), (ENTRIES, true));
    }
}
