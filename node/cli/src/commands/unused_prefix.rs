//! Warns about a prefix that covers no repository, because it is probably mistyped.

use crate::client::NodeClient;
use portolan_api::endpoints::catalog::READ_FOLDERS;
use portolan_api::endpoints::repos::READ_REPOS;

/// Prints nothing if a request fails.
pub(super) async fn warn_if_unused(client: &NodeClient, prefix: &str) {
    let name = prefix.trim_end_matches('/');
    if name.is_empty() {
        return;
    }
    let below = client.call(&READ_FOLDERS, &[("prefix", name), ("n", "1")]).await;
    if below.is_ok_and(|below| below.data.folders.is_empty())
        && let Ok(own) = client.call(&READ_REPOS, &[("name", name)]).await
        && own.data.repositories.iter().all(|repo| !repo.known)
    {
        eprintln!(
            "warning: no repository that you may read is below {name:?} yet; a prefix has no host name, and / means all"
        );
    }
}
