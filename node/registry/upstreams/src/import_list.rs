//! The lines of `--from`: `REPO`, `REPO:GLOB` and `REPO@DIGEST`, named as at the upstream or as in this cluster.

use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::UpstreamRow;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::UpstreamError;
use std::fmt::Display;

const DOCKER_HUB: [&str; 3] = ["docker.io", "index.docker.io", "registry-1.docker.io"];

pub(crate) enum ListedImages {
    Tags(TagPattern),
    Digest(Digest),
}

pub(crate) struct ImportLine {
    /// The name that the repository has here.
    pub(crate) repo: RepoName,
    /// The other meaning of the line, if the upstream has no such repository. The names of repositories may begin like
    /// a host or like the prefix, and the cluster does not know all its host names.
    pub(crate) otherwise: Option<RepoName>,
    pub(crate) images: ListedImages,
}

impl ImportLine {
    pub(crate) fn parse(row: &UpstreamRow, line: &str) -> Result<Self, UpstreamError> {
        let invalid = |reason: &dyn Display| {
            UpstreamError::invalid("from", format_args!("{line:.200}: {:.300}", reason.to_string()))
        };
        // Kubernetes reports images as `docker-pullable://…`.
        let text = line.split_once("://").map_or(line, |(_, text)| text);
        let (image, digest) = text.split_once('@').map_or((text, None), |(image, digest)| (image, Some(digest)));
        let (name, tags) = image.rsplit_once(':').filter(|(_, tags)| !tags.contains('/')).unwrap_or((image, "*"));
        let images = match digest {
            Some(digest) => ListedImages::Digest(digest.parse().map_err(|error| invalid(&error))?),
            None => ListedImages::Tags(TagPattern::parse(tags).map_err(|error| invalid(&error))?),
        };
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let (host, path) = name.split_once('/').filter(|(first, _)| is_host(first)).unwrap_or(("", name));
        path.parse::<RepoName>().map_err(|error| invalid(&error))?;
        let mut meanings = [row.local_name(name), Some(path.to_owned())];
        if is_same_host(host, row.host()) {
            meanings = [row.local_name(path), None];
        } else if [&row.mirror_of, &row.mirror_host].into_iter().flatten().any(|known| is_same_host(host, known)) {
            let mirrored = format!("{}/{path}", row.prefix.as_str());
            meanings = [Some(mirrored.trim_start_matches('/').to_owned()), row.local_name(name)];
        }
        let mut meanings = meanings.into_iter().flatten().filter_map(|name| imported_name(row, &name.parse().ok()?));
        let repo = meanings.next();
        let repo =
            repo.ok_or_else(|| invalid(&"it has another host than --url, or its namespace or --only excludes it"))?;
        Ok(Self { otherwise: meanings.find(|other| *other != repo), repo, images })
    }
}

/// Docker Hub's short names are stored as mirror clients ask for them. `None` if the repository is not fetched.
pub(crate) fn imported_name(row: &UpstreamRow, repo: &RepoName) -> Option<RepoName> {
    row.local_name(&row.remote_name(repo)?)?.parse().ok()
}

pub(crate) fn is_same_host(one: &str, other: &str) -> bool {
    let one = one.strip_suffix(":443").unwrap_or(one);
    one.eq_ignore_ascii_case(other) || DOCKER_HUB.contains(&one) && DOCKER_HUB.contains(&other)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ImportLine, UpstreamRow};
    use portolan_meta::policy::RepoPrefix;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn random_lines_are_refused_briefly_or_stay_within_the_prefix_and_the_namespace() {
        let long = "a".repeat(250);
        let pieces: Vec<&str> = "old/ team/ old.example/ docker.io/ app / . .. : @ :// * ? [ :443 sha256: ä \0 A"
            .split(' ')
            .chain([&*long])
            .collect();
        let row = UpstreamRow {
            prefix: RepoPrefix::parse("old").unwrap(),
            origin: "https://old.example".to_owned(),
            namespace: "team".to_owned(),
            ..UpstreamRow::default()
        };
        let mut accepted = 0;
        for seed in 0..50_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let line: String = (0..random.random_range(0..9)).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            match ImportLine::parse(&row, &line) {
                Ok(ImportLine { repo, otherwise, .. }) => {
                    let is_inside =
                        |name| row.prefix.covers(&name) && row.remote_name(&name).unwrap().starts_with("team");
                    assert!([repo].into_iter().chain(otherwise).all(is_inside), "seed {seed}: {line}");
                    accepted += 1;
                }
                Err(error) => assert!(error.to_string().len() <= 1_024, "seed {seed}: {error}"),
            }
        }
        assert!(accepted >= 20, "{accepted}");
    }

    #[test]
    fn a_line_may_have_the_host_of_either_registry_and_no_part_of_it_leaves_the_prefix() {
        let row = |prefix, origin: &str| UpstreamRow {
            prefix: RepoPrefix::parse(prefix).unwrap(),
            origin: origin.to_owned(),
            ..UpstreamRow::default()
        };
        let hub = UpstreamRow { mirror_of: Some("docker.io".to_owned()), ..row("hub", "https://registry-1.docker.io") };
        let team = UpstreamRow { namespace: "team".to_owned(), ..row("old", "http://old.example:5000") };
        let all = row("", "https://old.example");
        for (row, line, expected) in [
            (&hub, "alpine:3", "hub/library/alpine"),
            (&hub, "docker-pullable://docker.io/library/alpine:3*", "hub/library/alpine"),
            (&hub, "hub/alpine", "hub/hub/alpine hub/library/alpine"),
            (&hub, "new.example:8443/hub/a/b:v1", "hub/a/b"),
            (&team, "old.example:5000/team/app", "old/app"),
            (&team, "old/app:v1", "old/app"),
            (&team, "other.example:5000/team/app", ""),
            (&team, "taem/äpp@sha256:0", ""),
            (&all, "new.example/team/app:v1", "new.example/team/app team/app"),
            (&all, "team/app", "team/app"),
        ] {
            let names = |line| {
                let parsed = ImportLine::parse(row, line).into_iter();
                parsed.flat_map(|line| [line.repo].into_iter().chain(line.otherwise)).collect::<Vec<_>>()
            };
            assert_eq!(names(line).iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), expected, "{line}");
            for part in (0..line.len()).flat_map(|from| (from..=line.len()).filter_map(move |to| line.get(from..to))) {
                assert!(names(part).iter().all(|name| row.prefix.covers(name)), "{part}");
            }
        }
    }
}
