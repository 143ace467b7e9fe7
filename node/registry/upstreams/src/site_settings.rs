//! The settings that make a cache a site, and what their change deselects.

use crate::report::{DeselectedTags, UpstreamSettings};
use portolan_meta::deletion::all_repos_below;
use portolan_meta::level::{SITE_RESIDENCY, level};
use portolan_meta::site::residency;
use portolan_meta::site_images::tags_in;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{FollowSettings, UpstreamRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Platform;
use portolan_registry_base::error::UpstreamError;
use portolan_registry_base::inventory::MAX_PLATFORMS;
use portolan_registry_remote::options::check_rate;

const MAX_NAMED: usize = 1_000;

pub(crate) fn checked_following(wanted: &UpstreamSettings) -> Result<Option<FollowSettings>, UpstreamError> {
    let tags = wanted.tags.as_deref().map(TagPattern::parse).transpose();
    let platforms: Result<Vec<Platform>, _> = wanted.platforms.iter().map(|text| text.parse()).collect();
    let settings = FollowSettings {
        tags: tags.map_err(|error| UpstreamError::invalid("tags", error))?,
        bytes_per_second: wanted.bytes_per_second,
        platforms: platforms.map_err(|error| UpstreamError::invalid("platforms", error))?,
        former: Vec::new(),
    };

    let follows = wanted.follow == Some(true);
    let ignores_residency = wanted.ignore_never_outside == Some(true);
    if !follows && (settings != FollowSettings::default() || wanted.accept_older || ignores_residency) {
        let reason = "--tags, --platforms, --rate, --ignore-never-outside and --accept-older need --follow";
        return Err(UpstreamError::invalid("follow", reason));
    }
    if follows && wanted.migrate {
        return Err(UpstreamError::invalid("follow", "a site accepts no pushes; give either --follow or --migrate"));
    }
    check_rate(settings.bytes_per_second)?;
    if settings.platforms.len() > MAX_PLATFORMS {
        return Err(UpstreamError::invalid("platforms", format_args!("the limit is {MAX_PLATFORMS}; omit it for all")));
    }
    Ok(follows.then_some(settings))
}

/// Whether an upstream is a site with `--ignore-never-outside`; `None` while the cluster does not know that option.
pub(crate) fn ignores_residency(view: &dyn View, row: &UpstreamRow) -> Result<Option<bool>, ViewError> {
    let is_ignored = row.follow.is_some() && !residency::of_site(view, &row.prefix)?.is_respected;
    Ok((level(view)? >= SITE_RESIDENCY).then_some(is_ignored))
}

/// Returns the prefixes that a site skips because of `never-outside` at its hub.
pub(crate) fn restricted_prefixes(view: &dyn View, row: &UpstreamRow) -> Result<Vec<String>, ViewError> {
    let known = residency::of_site(view, &row.prefix)?;
    let mut prefixes = Vec::new();
    for prefix in known.rules.0.keys() {
        prefixes.extend(known.restriction(view, prefix)?.map(|_| prefix.as_str().to_owned()));
    }
    Ok(prefixes)
}

/// Returns the stored tags that a site selects with its old settings, and not with the new ones.
pub(crate) fn deselected(
    view: &dyn View,
    old: &UpstreamRow,
    new: &UpstreamRow,
) -> Result<Option<DeselectedTags>, ViewError> {
    let Some(before) = &old.follow else { return Ok(None) };
    let Some(after) = &new.follow else { return Ok(None) };
    if old.only == new.only && before.tags == after.tags {
        return Ok(None);
    }

    let mut found = DeselectedTags::default();
    for entry in all_repos_below(view, &old.prefix, None) {
        let (name, repo) = entry?;
        if old.remote_name(&name).is_none() || !old.covers(view, &name)? {
            continue;
        }

        let is_repo_selected = new.remote_name(&name).is_some();
        for (tag, _) in tags_in(view, repo.id, before.tags.as_ref(), usize::MAX)? {
            if !is_repo_selected || !after.selection().matches(&tag) {
                found.names.extend((found.count < MAX_NAMED).then(|| format!("{name}:{tag}")));
                found.count += 1;
            }
        }
    }
    Ok(Some(found).filter(|found| found.count > 0))
}
