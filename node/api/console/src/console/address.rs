//! Addresses of the pages. Names and references stay readable in them: `/ui/repos/team/app:v1`.

use portolan_api::query::encode;
use std::fmt::Write;

/// The first page.
pub(crate) const HOME: &str = "/ui/";
/// The sign-in of a browser.
pub(crate) const LOGIN: &str = "/ui/login";
/// Its end.
pub(crate) const LOGOUT: &str = "/ui/logout";
/// Only the notice about the connection to the cluster, for pages that are open.
pub(crate) const CONNECTION: &str = "/ui/connection";
/// The person who has signed in.
pub(crate) const ACCOUNT: &str = "/ui/account";

/// Repositories: `/ui/repos/team`.
pub(crate) const REPOS: &str = "/ui/repos/";
/// Images: `/ui/images/team/app:v1`, `/ui/images/team/app@sha256:…`.
pub(crate) const IMAGES: &str = "/ui/images/";
/// What a deletion removes: `?image=team/app:v1`, once for each image.
pub(crate) const DELETE: &str = "/ui/delete";
/// Deleted images of a repository: `/ui/trash/team/app`.
pub(crate) const TRASH: &str = "/ui/trash/";
/// Settings and size of a prefix: `/ui/settings/team`, and `/ui/settings/` for all repositories.
pub(crate) const SETTINGS: &str = "/ui/settings/";
/// Images of a repository that have no tag: `/ui/untagged/team/app`.
pub(crate) const UNTAGGED: &str = "/ui/untagged/";
/// Roles and robots of a prefix: `/ui/members/team`.
pub(crate) const MEMBERS: &str = "/ui/members/";
/// Events of a prefix: `/ui/events/team`.
pub(crate) const EVENTS: &str = "/ui/events/";
/// Webhooks of a prefix: `/ui/webhooks/team`; one of them: `?name=ci`.
pub(crate) const WEBHOOKS: &str = "/ui/webhooks/";
/// Holds of an image: `?image=team/app:v1&digest=sha256:…`.
pub(crate) const HOLD: &str = "/ui/hold";
/// Exceptions for a finding of an image: the same, with `&id=CVE-2021-44228`.
pub(crate) const EXCEPTION: &str = "/ui/exception";
/// The promotion of an image: `?image=team/app:v1&digest=sha256:…`.
pub(crate) const PROMOTE: &str = "/ui/promote";
/// The CA certificates of the cluster as a file.
pub(crate) const CA_FILE: &str = "/ui/ca.crt";
/// The search for a vulnerability or a package: `?q=CVE-2021-44228`.
pub(crate) const VULNERABILITIES: &str = "/ui/vulnerabilities";
/// The sites of this cluster: `?q=PREFIX` or `?q=REPO:TAG`.
pub(crate) const SITES: &str = "/ui/sites";
/// Caches, migrations and hubs, with their imports.
pub(crate) const UPSTREAMS: &str = "/ui/upstreams";
/// The SBOM of an image as a file: `?image=team/app:v1`.
pub(crate) const SBOM: &str = "/ui/sbom";
/// Regions and nodes.
pub(crate) const REGIONS: &str = "/ui/regions";
/// What the cluster is doing.
pub(crate) const ACTIVITY: &str = "/ui/activity";
/// The audit log.
pub(crate) const AUDIT: &str = "/ui/audit";
/// Users; one of them: `/ui/users/alice`.
pub(crate) const USERS: &str = "/ui/users";
/// Robots; one of them: `/ui/robots/ci`.
pub(crate) const ROBOTS: &str = "/ui/robots";
/// Groups; one of them: `/ui/groups/devs`.
pub(crate) const GROUPS: &str = "/ui/groups";
/// Who has which role.
pub(crate) const ROLES: &str = "/ui/roles";

/// The page of a repository, or of a folder such as `team`.
pub(crate) fn repo(name: &str) -> String {
    format!("{REPOS}{}", encode(name))
}

/// The page of an image, such as `team/app:v1` or `team/app@sha256:…`.
pub(crate) fn image(reference: &str) -> String {
    format!("{IMAGES}{}", encode(reference))
}

/// The page of the deleted images of a repository.
pub(crate) fn trash(name: &str) -> String {
    format!("{TRASH}{}", encode(name))
}

/// The page of the settings of a prefix.
pub(crate) fn settings(prefix: &str) -> String {
    format!("{SETTINGS}{}", encode(prefix))
}

/// The page about a prefix that begins with `page`, such as [`MEMBERS`].
pub(crate) fn of_prefix(page: &str, prefix: &str) -> String {
    format!("{page}{}", encode(prefix))
}

/// An address with query parameters. Those without a value are left out.
pub(crate) fn with_query(address: &str, parameters: &[(&str, &str)]) -> String {
    let mut text = address.to_owned();
    for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        let separator = if text.contains('?') { '&' } else { '?' };
        // Writing to a string cannot fail.
        let _ = write!(text, "{separator}{name}={}", encode(value));
    }
    text
}

/// The address after a sign-in: that of a page of the console, or else the first page. Another site could otherwise
/// send people to itself.
pub(crate) fn after_sign_in(next: Option<&str>) -> &str {
    let is_page =
        |next: &&str| next.starts_with(HOME) && !next.contains(['\\', '\r', '\n']) && !next.starts_with(LOGIN);
    next.filter(is_page).unwrap_or(HOME)
}

#[cfg(test)]
mod tests {
    use super::{after_sign_in, image, repo, with_query};

    #[test]
    fn names_stay_readable_and_cannot_end_the_path() {
        assert_eq!(repo("team/app"), "/ui/repos/team/app");
        assert_eq!(image("team/app:v1"), "/ui/images/team/app:v1");
        assert_eq!(image("a@sha256:12"), "/ui/images/a@sha256:12");
        assert_eq!(repo("a?b#c\"d"), "/ui/repos/a%3Fb%23c%22d");
    }

    #[test]
    fn parameters_are_escaped_and_empty_ones_left_out() {
        let address = with_query("/ui/", &[("q", "a&b c"), ("after", ""), ("image", "team/app:v1")]);
        assert_eq!(address, "/ui/?q=a%26b%20c&image=team/app:v1");
        assert_eq!(with_query("/ui/?q=a", &[("after", "b")]), "/ui/?q=a&after=b");
    }

    #[test]
    fn only_pages_of_the_console_follow_a_sign_in() {
        for (next, expected) in [
            (Some("/ui/regions?live=1"), "/ui/regions?live=1"),
            (Some("/ui/login?next=/ui/login"), "/ui/"),
            (Some("//evil.example/ui/"), "/ui/"),
            (Some("https://evil.example/"), "/ui/"),
            (Some("/ui/\r\nSet-Cookie: a=b"), "/ui/"),
            (None, "/ui/"),
        ] {
            assert_eq!(after_sign_in(next), expected, "{next:?}");
        }
    }
}
