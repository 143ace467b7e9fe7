//! Renders the settings for copies and tag reads of a prefix, and applies the arguments of a command to them. Pure.

use crate::cli::{InheritableSetting, RepoSetArgs};
use crate::commands::formatting::prefix_label;
use portolan_meta::policy::{BlobChecks, PartitionContract, Regions};
use portolan_process::error::UsageError;
use portolan_registry::{AckSetting, RepoSettings};
use std::collections::BTreeMap;

/// These settings, in the order in which they are shown.
pub(super) const FIELDS: [InheritableSetting; 6] = [
    InheritableSetting::Regions,
    InheritableSetting::Copies,
    InheritableSetting::Ack,
    InheritableSetting::TagReads,
    InheritableSetting::WithoutLeader,
    InheritableSetting::BlobChecks,
];

impl InheritableSetting {
    /// Name on the command line.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Regions => "regions",
            Self::Copies => "copies",
            Self::Ack => "ack",
            Self::TagReads => "tag-reads",
            Self::WithoutLeader => "without-leader",
            Self::BlobChecks => "blob-checks",
            Self::Retention => "retention",
            Self::Immutable => "immutable",
            Self::Quota => "quota",
            Self::Restore => "restore",
        }
    }
}

/// Renders a setting; `None` if it is inherited, or not one of [`FIELDS`].
pub(super) fn render_setting(settings: &RepoSettings, field: InheritableSetting) -> Option<String> {
    let list = |regions: &std::collections::BTreeSet<String>| regions.iter().cloned().collect::<Vec<_>>().join(",");
    match field {
        InheritableSetting::Regions => settings.regions.as_ref().map(|regions| match regions {
            Regions::All => "all".to_owned(),
            Regions::Only(regions) => list(regions),
            Regions::NeverOutside(regions) => format!("never outside {}", list(regions)),
        }),
        InheritableSetting::Copies => settings.copies.map(|copies| copies.to_string()),
        InheritableSetting::Ack => settings.ack.map(|AckSetting { regions, copies }| {
            let copies = if copies == 1 { "1 copy".to_owned() } else { format!("{copies} copies") };
            if regions == 1 { copies } else { format!("{copies} in each of {regions} regions") }
        }),
        InheritableSetting::TagReads => settings.tag_reads.map(|reads| reads.to_string()),
        InheritableSetting::BlobChecks => settings.blob_checks.map(|checks| match checks {
            BlobChecks::Linearizable => "linearizable".to_owned(),
            BlobChecks::Regional => "regional".to_owned(),
        }),
        InheritableSetting::WithoutLeader => settings.partition.map(|contract| {
            match contract {
                PartitionContract::ServeStale => "serve-stale",
                PartitionContract::Fail => "fail",
            }
            .to_owned()
        }),
        InheritableSetting::Retention
        | InheritableSetting::Immutable
        | InheritableSetting::Quota
        | InheritableSetting::Restore => None,
    }
}

/// Renders a setting of a prefix, or else the value that it inherits from those `above`, with their prefix.
pub(super) fn own_or_inherited<S>(
    own: &S,
    above: &BTreeMap<String, S>,
    render: impl Fn(&S) -> Option<String>,
) -> String {
    let inherited =
        |(prefix, settings): (&String, &S)| Some(format!("{} (from {})", render(settings)?, prefix_label(prefix)));
    render(own).or_else(|| above.iter().rev().find_map(inherited)).unwrap_or_else(|| "inherited".to_owned())
}

/// Text for a setting that no prefix defines and whose default is not a fixed value.
pub(super) const fn default_text(field: InheritableSetting) -> &'static str {
    match field {
        InheritableSetting::Ack => "1 copy in each of 2 regions, if 2 can store it",
        InheritableSetting::WithoutLeader => "default of the node",
        InheritableSetting::BlobChecks => "linearizable",
        _ => "-",
    }
}

/// Whether a command names one of these settings.
pub(super) fn is_addressed(args: &RepoSetArgs) -> bool {
    args.replace
        || args.regions.is_some()
        || !args.never_outside.is_empty()
        || args.copies.is_some()
        || args.ack_regions.is_some()
        || args.ack_copies.is_some()
        || args.tag_reads.is_some()
        || args.blob_checks.is_some()
        || args.without_leader.is_some()
        || args.inherit.iter().any(|field| FIELDS.contains(field))
}

/// The settings of a prefix after a command. Settings that it does not name stay the same, except with `--replace`.
///
/// # Errors
/// Fails if the command names no setting, or contradicts itself.
pub(super) fn apply_arguments(before: &RepoSettings, args: &RepoSetArgs) -> Result<RepoSettings, UsageError> {
    let kept = if args.replace { RepoSettings::default() } else { before.clone() };
    let mut after = kept.clone();
    for field in &args.inherit {
        match field {
            InheritableSetting::Regions => after.regions = None,
            InheritableSetting::Copies => after.copies = None,
            InheritableSetting::Ack => after.ack = None,
            InheritableSetting::TagReads => after.tag_reads = None,
            InheritableSetting::WithoutLeader => after.partition = None,
            InheritableSetting::BlobChecks => after.blob_checks = None,
            // See `lifecycle`.
            InheritableSetting::Retention
            | InheritableSetting::Immutable
            | InheritableSetting::Quota
            | InheritableSetting::Restore => {}
        }
    }
    let never_outside = || Regions::NeverOutside(args.never_outside.iter().cloned().collect());
    let regions = args.regions.clone().or_else(|| (!args.never_outside.is_empty()).then(never_outside));
    let ack = ack(&kept, args)?;
    let set = [
        (InheritableSetting::Regions, regions.is_some()),
        (InheritableSetting::Copies, args.copies.is_some()),
        (InheritableSetting::Ack, ack.is_some()),
        (InheritableSetting::TagReads, args.tag_reads.is_some()),
        (InheritableSetting::WithoutLeader, args.without_leader.is_some()),
        (InheritableSetting::BlobChecks, args.blob_checks.is_some()),
    ];
    if let Some((field, _)) = set.iter().find(|(field, set)| *set && args.inherit.contains(field)) {
        return Err(UsageError::SetAndInherited(field.name()));
    }
    if !args.replace && args.inherit.is_empty() && !set.iter().any(|(_, set)| *set) {
        return Err(UsageError::NothingToSet);
    }
    after.regions = regions.or(after.regions);
    after.copies = args.copies.or(after.copies);
    after.ack = ack.or(after.ack);
    after.tag_reads = args.tag_reads.or(after.tag_reads);
    after.partition = args.without_leader.or(after.partition);
    after.blob_checks = args.blob_checks.or(after.blob_checks);
    Ok(after)
}

/// The ack policy in a command. If the command has only one half, the prefix provides the other.
fn ack(before: &RepoSettings, args: &RepoSetArgs) -> Result<Option<AckSetting>, UsageError> {
    match (args.ack_regions, args.ack_copies, before.ack) {
        (None, None, _) => Ok(None),
        (Some(regions), Some(copies), _) => Ok(Some(AckSetting { regions, copies })),
        (Some(regions), None, Some(before)) => Ok(Some(AckSetting { regions, ..before })),
        (None, Some(copies), Some(before)) => Ok(Some(AckSetting { copies, ..before })),
        (Some(_), None, None) | (None, Some(_), None) => Err(UsageError::IncompleteAck),
    }
}
