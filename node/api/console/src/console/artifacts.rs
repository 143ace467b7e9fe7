//! The kinds of content in a repository, and the client that pulls each.

use portolan_oci::Digest;
use portolan_registry::LayerReport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArtifactKind {
    Container,
    Chart,
    /// A model in the format of the CNCF.
    Model,
    DockerModel,
    /// Files whose type has the word `model`, such as `application/vnd.example.model`.
    ModelFiles,
    Other,
}

impl ArtifactKind {
    /// `artifact_type`: container images have none.
    pub(crate) fn of(artifact_type: Option<&str>) -> Self {
        match artifact_type {
            None => Self::Container,
            Some("application/vnd.cncf.helm.config.v1+json") => Self::Chart,
            Some(kind) if kind.starts_with("application/vnd.cncf.model.") => Self::Model,
            Some(kind) if kind.starts_with("application/vnd.docker.ai.model.") => Self::DockerModel,
            Some(kind) if kind.split(['/', '.', '+']).any(|word| word == "model") => Self::ModelFiles,
            Some(_) => Self::Other,
        }
    }

    /// The words that replace the artifact type.
    pub(crate) const fn name(self) -> Option<&'static str> {
        match self {
            Self::Chart => Some("Helm chart"),
            Self::Model | Self::DockerModel | Self::ModelFiles => Some("Model"),
            Self::Container | Self::Other => None,
        }
    }

    /// `name`: the host, the repository, and a tag or a digest.
    pub(crate) fn pull_command(self, name: &str, digest: &Digest) -> String {
        match self {
            Self::Container => format!("docker pull {name}"),
            Self::Chart => match name.rsplit_once(':').filter(|_| !name.contains('@')) {
                Some((chart, tag)) if !is_version(tag) => format!("helm pull oci://{chart}@{digest}"),
                // Tags cannot contain the `+` of a version, so Helm stores it as `_`.
                Some((chart, tag)) => format!("helm pull oci://{chart} --version {}", tag.replace('_', "+")),
                None => format!("helm pull oci://{name}"),
            },
            Self::Model => format!("modctl pull {name}"),
            Self::DockerModel => format!("docker model pull {name}"),
            Self::ModelFiles | Self::Other => format!("oras pull {name}"),
        }
    }

    /// A better command if the layers are known: `oras pull` downloads exactly those with a title.
    pub(crate) fn pull_command_for(self, name: &str, digest: &Digest, layers: &[LayerReport]) -> String {
        match (self, layers.iter().all(|layer| layer.title.is_some())) {
            (Self::Model, true) => Self::Other.pull_command(name, digest),
            (Self::ModelFiles | Self::Other, false) => format!("oras cp --to-oci-layout {name} artifact"),
            _ => self.pull_command(name, digest),
        }
    }
}

/// Helm refuses other tags, such as `latest`, or takes them for a range of versions.
fn is_version(tag: &str) -> bool {
    let numbers = tag.trim_start_matches('v').split(['-', '_']).next().unwrap_or_default().split('.');
    numbers.map(|number| number.parse::<u64>().is_ok()).eq([true; 3])
}

#[cfg(test)]
mod tests {
    use super::{ArtifactKind, LayerReport};
    use portolan_oci::Digest;

    #[test]
    fn oras_pull_is_offered_only_for_files_with_titles() {
        for (artifact_type, title, name, program) in [
            ("application/vnd.cncf.model.manifest.v1+json", None, Some("Model"), "modctl pull"),
            ("application/vnd.cncf.model.manifest.v1+json", Some("a"), Some("Model"), "oras pull"),
            ("application/vnd.example.model", Some("a"), Some("Model"), "oras pull"),
            ("application/spdx+json", None, None, "oras cp"),
        ] {
            let layer = LayerReport {
                digest: Digest::sha256_of(b"x"),
                media_type: String::new(),
                bytes: 1,
                command: None,
                title: title.map(str::to_owned),
                model_path: None,
            };
            let kind = ArtifactKind::of(Some(artifact_type));
            assert_eq!(kind.name(), name);
            assert!(
                kind.pull_command_for("eu.reg/a:v1", &Digest::sha256_of(b"x"), &[layer]).starts_with(program),
                "{artifact_type} {title:?}"
            );
        }
    }

    #[test]
    fn helm_gets_a_version_instead_of_a_tag() {
        let digest = Digest::sha256_of(b"x");
        for (name, expected) in [
            ("eu.reg:5000/my_charts/shop:1.2.0_b7", "helm pull oci://eu.reg:5000/my_charts/shop --version 1.2.0+b7"),
            ("eu.reg/shop:latest", &format!("helm pull oci://eu.reg/shop@{digest}")),
            ("eu.reg/shop@sha256:12", "helm pull oci://eu.reg/shop@sha256:12"),
        ] {
            assert_eq!(ArtifactKind::Chart.pull_command(name, &digest), expected);
        }
    }
}
