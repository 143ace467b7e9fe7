//! The settings that apply to a prefix, and the prefix that each of them comes from.

use crate::console::address::SETTINGS;
use crate::console::parts::{prefix_name, table};
use maud::{Html, html};
use portolan_registry::{
    AckSetting, BlobChecks, LifecycleOrigin, LifecycleReport, LifecycleSettings, OpenEnum, RepoPrefix, RepoSettings,
    ReposReport, SettingsOrigin, TagReadsSetting,
};
use portolan_units::{exact, parse, rounded};

/// The settings of [`values`].
pub(super) const NAMES: [&str; 4] = ["Retention rules", "Immutable tags", "Quota", "Restore window"];

/// The values of retention, immutable tags, quota and restore window. `None`: not set.
pub(super) fn values(settings: &LifecycleSettings) -> [Option<Html>; 4] {
    let LifecycleSettings { retention, immutable, quota_bytes, restore_ms } = settings;
    [
        retention.as_ref().map(|rules| rules_list(rules)),
        immutable.as_ref().map(|tags| html! { code { (tags) } }),
        quota_bytes.map(|bytes| html! { (quota_text(bytes)) }),
        restore_ms.map(|window| html! { (if window == 0 { "none".to_owned() } else { exact::milliseconds(window) }) }),
    ]
}

/// A quota as people write it, if that is exact. Else two quotas could have the same text.
pub(super) fn quota_text(bytes: u64) -> String {
    let text = rounded::size(bytes as f64);
    if parse::size(&text) == Ok(bytes) { text } else { exact::size(bytes) }
}

fn rules_list(rules: &[String]) -> Html {
    html! {
        @if rules.is_empty() {
            "none"
        } @else {
            span { @for (at, rule) in rules.iter().enumerate() { @if at > 0 { br; } code { (rule) } } }
        }
    }
}

/// A setting with its effective value.
pub(super) struct ShownSetting {
    pub(super) name: &'static str,
    pub(super) value: Html,
    /// Where the value comes from.
    pub(super) origin: Html,
}

/// What decides about the images below a prefix, in the order of [`NAMES`].
pub(super) fn lifecycle(report: &LifecycleReport) -> impl Iterator<Item = ShownSetting> {
    let LifecycleOrigin { retention, immutable, quota_bytes, restore_ms } = &report.from;
    let settings =
        NAMES.into_iter().zip(values(&report.effective)).zip([retention, immutable, quota_bytes, restore_ms]);
    settings.map(|((name, value), from)| {
        let is_inherited = from.as_ref().is_some_and(|from| *from != report.prefix);
        let origin = html! { @if is_inherited { "from " } (origin(from.as_ref(), &report.prefix)) };
        ShownSetting { name, value: value.unwrap_or_else(|| html! { "none" }), origin }
    })
}

/// Where the blobs of repositories below a prefix are, and what a push and a read wait for.
pub(super) fn placement(report: &ReposReport, prefix: &RepoPrefix) -> Html {
    let (settings, from) = placement_of(report, prefix);
    let SettingsOrigin { regions, copies, ack, tag_reads, partition, blob_checks } = &from;
    let checks =
        if settings.blob_checks == Some(BlobChecks::Regional) { "within the region" } else { "always current" };
    let values = [
        ("Regions with copies", regions_text(&settings), regions),
        (
            "Copies in each region",
            settings.copies.map_or_else(|| "default".to_owned(), |copies| copies.to_string()),
            copies,
        ),
        ("A push waits for", ack_text(settings.ack), ack),
        ("Reads of tags", reads_text(settings.tag_reads), tag_reads),
        ("Without a leader", contract_text(&settings), partition),
        ("Checks for blobs", checks.to_owned(), blob_checks),
    ];
    let rows =
        values.map(|(name, value, from)| vec![html! { (name) }, html! { (value) }, origin(from.as_ref(), prefix)]);
    table("Placement", &["Setting", "Value", "From"], &rows)
}

pub(super) fn placement_of(report: &ReposReport, prefix: &RepoPrefix) -> (RepoSettings, SettingsOrigin) {
    let own = report.prefixes.iter().find(|found| found.prefix == *prefix).map(|found| &found.settings);
    match report.repositories.first() {
        Some(repo) => (repo.settings.clone(), repo.from.clone()),
        // All repositories together have only these.
        None => own.map(|own| (own.clone(), all_from(own, prefix))).unwrap_or_default(),
    }
}

/// The origin of settings that all belong to one prefix.
fn all_from(settings: &RepoSettings, prefix: &RepoPrefix) -> SettingsOrigin {
    let from = |is_set: bool| is_set.then(|| prefix.clone());
    SettingsOrigin {
        regions: from(settings.regions.is_some()),
        copies: from(settings.copies.is_some()),
        ack: from(settings.ack.is_some()),
        tag_reads: from(settings.tag_reads.is_some()),
        partition: from(settings.partition.is_some()),
        blob_checks: from(settings.blob_checks.is_some()),
    }
}

fn origin(from: Option<&RepoPrefix>, prefix: &RepoPrefix) -> Html {
    match from {
        None => html! { "default" },
        Some(from) if from == prefix => html! { "set here" },
        Some(from) => html! { a href=(format!("{SETTINGS}{from}")) { (prefix_name(from.as_str())) } },
    }
}

fn regions_text(settings: &RepoSettings) -> String {
    let Some((regions, names)) = settings.regions.as_ref().and_then(|regions| Some((regions, regions.named()?))) else {
        return "all".to_owned();
    };
    let names = names.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    // No region has an empty name, so this is about all others.
    if regions.allow("") { names } else { format!("{names}; no other region stores any byte") }
}

fn ack_text(ack: Option<AckSetting>) -> String {
    match ack {
        None => "1 copy in each of 2 regions, if 2 can store it".to_owned(),
        Some(AckSetting { regions: 1, copies: 1 }) => "1 copy".to_owned(),
        Some(AckSetting { regions: 1, copies }) => format!("{copies} copies"),
        Some(AckSetting { regions, copies: 1 }) => format!("1 copy in each of {regions} regions"),
        Some(AckSetting { regions, copies }) => format!("{copies} copies in each of {regions} regions"),
    }
}

fn reads_text(reads: Option<TagReadsSetting>) -> String {
    match reads {
        None | Some(TagReadsSetting::Linearizable) => "always current".to_owned(),
        Some(TagReadsSetting::Local) => "always current, without a round trip".to_owned(),
        Some(TagReadsSetting::BoundedMs(age)) => format!("up to {} old", exact::milliseconds(age)),
    }
}

fn contract_text(settings: &RepoSettings) -> String {
    settings.partition.map_or_else(|| "as each node is configured".to_owned(), |word| OpenEnum::Known(word).to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LifecycleReport, RepoPrefix, ReposReport, html, lifecycle, placement};
    use serde_json::{Value, json};

    #[test]
    fn each_setting_has_its_value_and_a_link_to_its_origin() {
        let report: LifecycleReport = serde_json::from_value(json!({
            "prefix": "team/app",
            "settings": {"immutable": "v*"},
            "effective": {"retention": ["untagged 7d"], "immutable": "v*", "restore_ms": 604_800_000},
            "from": {"retention": "team", "immutable": "team/app", "quota_bytes": null, "restore_ms": ""},
        }))
        .unwrap();
        let html = html! { @for shown in lifecycle(&report) { (shown.value) (shown.origin) } }.into_string();
        for expected in [
            "<code>untagged 7d</code>",
            "href=\"/ui/settings/team\">team</a>",
            "set here",
            "7 d",
            "href=\"/ui/settings/\">all repositories</a>",
            "default",
        ] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
    }

    #[test]
    fn the_placement_of_a_repository_is_described_in_words() {
        let settings = |regions: Value| {
            json!({
                "regions": regions, "copies": 2, "ack": {"regions": 2, "copies": 1}, "tag_reads": {"bounded_ms": 2_000},
                "partition": "fail",
            })
        };
        let prefix = |text| RepoPrefix::parse(text).unwrap();
        for (regions, expected) in [
            (json!("all"), ">all<"),
            (json!({"only": ["eu", "us"]}), ">eu, us<"),
            (json!({"never_outside": ["eu"]}), ">eu; no other region stores any byte<"),
        ] {
            let from = json!({"regions": "team", "copies": null, "ack": "", "tag_reads": null, "partition": null});
            let repo = json!({"name": "team/app", "known": true, "settings": settings(regions.clone()), "from": from});
            let report: ReposReport =
                serde_json::from_value(json!({"prefixes": [], "repositories": [repo], "next": null})).unwrap();
            let html = placement(&report, &prefix("team/app")).into_string();
            for text in [expected, "1 copy in each of 2 regions", "up to 2 s old", ">fail<", ">team</a>"] {
                assert!(html.contains(text), "{text}: {html}");
            }
            // All repositories have no effective settings, but their own.
            let own = json!({"prefix": "", "settings": settings(regions)});
            let report: ReposReport =
                serde_json::from_value(json!({"prefixes": [own], "repositories": [], "next": null})).unwrap();
            let html = placement(&report, &prefix("")).into_string();
            assert!(html.contains(expected) && html.contains("set here") && !html.contains("<a "), "{html}");
        }
        let none: ReposReport =
            serde_json::from_value(json!({"prefixes": [], "repositories": [], "next": null})).unwrap();
        assert_eq!(placement(&none, &prefix("")).into_string().matches(">default<").count(), 7);
    }
}
