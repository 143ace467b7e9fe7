//! Refuses changes of a cache that would serve images past a gate, or to clients that were not meant to get them.

use portolan_meta::access::find_grant;
use portolan_meta::deletion::{all_repos_below, holds_in};
use portolan_meta::gate::gates;
use portolan_meta::id::PrincipalId;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::row::Role;
use portolan_meta::upstream::UpstreamRow;
use portolan_meta::view::View;
use portolan_registry_base::error::{RegistryError, UpstreamError};

/// Refuses a new cache whose images would bypass a gate of their prefix.
pub(crate) fn check_gates(view: &dyn View, old: Option<&UpstreamRow>, new: &UpstreamRow) -> Result<(), RegistryError> {
    if !new.is_plain_cache() || old.is_some_and(UpstreamRow::is_plain_cache) {
        return Ok(());
    }

    let bypassed = gates(view)?.into_iter().find(|gate| gate.caches.is_none() && gate.prefix.overlaps(&new.prefix));
    let Some(gate) = bypassed else { return Ok(()) };

    let prefix = gate.prefix.as_argument();
    let reason = format!(
        "the gate of {prefix} checks no caches, so pulls through this cache would bypass it; first run `portolan gate \
         set {prefix} --caches moves`, or give --ungated to `portolan upstream set`"
    );
    Err(UpstreamError::Conflict(reason).into())
}

/// Refuses to begin serving all images of a login to anonymous clients. The new settings have a login.
pub(crate) fn check_readers(
    view: &dyn View,
    old: Option<&UpstreamRow>,
    new: &UpstreamRow,
    now_ms: u64,
) -> Result<(), RegistryError> {
    let public = find_grant(view, &[PrincipalId::ANYONE], &new.prefix, Role::Reader, now_ms)?;
    if public.is_none() || !new.is_unlimited_cache() {
        return Ok(());
    }

    // Such a cache of an earlier version still has to get a new password.
    if let Some(old) = old.filter(|old| old.origin == new.origin && old.namespace == new.namespace)
        && old.shares_whole_login(view)?
    {
        return Ok(());
    }

    let reason = format!(
        "anyone may read {}, so clients without credentials would get every image that the login can pull, also \
         private ones; name the wanted repositories with --only, such as 'library/*', or '*' for all",
        new.prefix.as_argument()
    );
    Err(UpstreamError::Conflict(reason).into())
}

/// Refuses to remove a cache if images that its `--only` excludes would stay, because clients could then pull them. Held
/// images stay, and with `force` all of them.
pub(crate) fn check_removal(view: &dyn View, cache: &UpstreamRow, force: bool) -> Result<(), RegistryError> {
    if !cache.is_plain_cache() || cache.only.is_empty() {
        return Ok(());
    }

    for entry in all_repos_below(view, &cache.prefix, None) {
        let (name, repo) = entry?;
        if cache.remote_name(&name).is_some() || !cache.covers(view, &name)? {
            continue;
        }

        let staying = if force {
            manifests_in(view, repo.id, None, 1)?.pop().map(|(digest, _)| digest)
        } else {
            holds_in(view, repo.id, None, 1)?.pop().map(|(digest, ..)| digest)
        };
        if let Some(digest) = staying {
            let reason = format!(
                "--only excludes {name}@{digest}, but clients could pull it after the removal; first release and delete \
                 the images of {name}, or add that repository to --only"
            );
            return Err(UpstreamError::Conflict(reason).into());
        }
    }
    Ok(())
}
