//! What a page shows instead of an empty list of images: the way to the first push.

use super::address::{LOGIN, with_query};
use super::call::PageCall;
use super::docker_setup::first_steps;
use super::parts::{command, empty, panel};
use maud::{Html, html};
use portolan_api::endpoints::catalog::{READ_FOLDERS, READ_TAGS};
use portolan_auth::Action;
use portolan_registry::{AccessMode, ImageRef, RepoPrefix, Role};
use std::collections::BTreeMap;

/// Repository of the first image in the advice for an empty registry.
const FIRST_REPO: &str = "team/app";
/// Number of teams that the first page checks for images.
const CHECKED_TEAMS: usize = 3;

/// Instead of an empty list of repositories: how to push the first image.
pub(crate) async fn no_repositories(call: &PageCall) -> Html {
    let first = first_repo(call).await;
    let none = "There are no repositories that you may see.";
    let advice = first_push(call, &first).await;
    if may_push(call, &first) {
        panel("Push your first image", &html! { p { (none) } (advice) })
    } else {
        empty(none, &advice)
    }
}

/// The first push of a person whose teams have no images yet, although other repositories may be readable.
pub(crate) async fn of_new_team(call: &PageCall, teams: &BTreeMap<RepoPrefix, Role>) -> Option<Html> {
    let own: Vec<&RepoPrefix> =
        teams.iter().filter(|(_, role)| **role != Role::Reader).map(|(prefix, _)| prefix).collect();
    let first = own.first().filter(|_| own.len() <= CHECKED_TEAMS)?;

    for prefix in &own {
        let below = call.api.call(&READ_FOLDERS, &[("prefix", prefix.as_str()), ("n", "1")]).await.ok()?;
        if !below.folders.is_empty()
            || call.api.call(&READ_TAGS, &[("repo", prefix.as_str()), ("n", "1")]).await.is_ok()
        {
            return None;
        }
    }
    Some(in_empty_prefix(call, first.as_str()).await)
}

/// Instead of the images of a prefix that has none.
pub(crate) async fn in_empty_prefix(call: &PageCall, prefix: &str) -> Html {
    let advice = first_push(call, &repo_in(prefix)).await;
    panel("Push your first image", &html! { p { (prefix) " has no images yet." } (advice) })
}

/// The repository for the first image: one that the person may push to, if there is any.
async fn first_repo(call: &PageCall) -> String {
    let example = FIRST_REPO.to_owned();
    if may_push(call, &example) {
        return example;
    }
    let prefixes = call.registry.principals.prefixes_with(&call.identity, Role::Writer).await.unwrap_or_default();
    prefixes.iter().map(|prefix| repo_in(prefix.as_str())).find(|name| may_push(call, name)).unwrap_or(example)
}

/// An example of a repository in a prefix. One such as `team/app` is probably a repository itself.
fn repo_in(prefix: &str) -> String {
    if prefix.contains('/') { prefix.to_owned() } else { format!("{prefix}/app") }
}

/// Whether the person may push to a repository now.
fn may_push(call: &PageCall, name: &str) -> bool {
    let action = |image: ImageRef| Action::PutManifest { repo: image.repo, reference: image.reference };
    first_image(name).parse::<ImageRef>().is_ok_and(|image| call.may(&action(image)))
}

fn first_image(repo: &str) -> String {
    format!("{repo}:v1")
}

/// What leads to the first image of a repository: the commands that push one, if the person may do that now.
pub(crate) async fn first_push(call: &PageCall, name: &str) -> Html {
    html! {
        @if call.registry.access.is_cut_off() {
            p { "Images can be pushed when a leader answers again." }
        } @else if may_push(call, name) {
            @if call.registry.access.mode() == AccessMode::Enforce { (first_steps(call).await) }
            p { "Push an image, such as busybox:" }
            (push_commands(call.host(), &first_image(name)))
        } @else if call.is_signed_in() {
            p { "To push images, you need the role writer. Ask an admin or the maintainer of a repository." }
        } @else {
            p { a href=(with_query(LOGIN, &[("next", call.target.as_str())])) { "Sign in" } " to push images." }
        }
    }
}

/// Commands that work as they are, also on a new machine.
fn push_commands(host: &str, reference: &str) -> Html {
    html! {
        (command("docker pull busybox"))
        (command(&format!("docker tag busybox {host}/{reference}")))
        (command(&format!("docker push {host}/{reference}")))
    }
}

#[cfg(test)]
mod tests {
    use super::{push_commands, repo_in};

    #[test]
    fn the_first_image_belongs_to_a_prefix_or_is_below_it() {
        assert_eq!(["infra", "infra/proxy"].map(repo_in), ["infra/app", "infra/proxy"]);
    }

    #[test]
    fn the_first_push_needs_no_image_on_the_machine() {
        let html = push_commands("eu.reg", "team/app:v1").into_string();
        for expected in ["<code>docker pull busybox</code>", "<code>docker push eu.reg/team/app:v1</code>"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
    }
}
