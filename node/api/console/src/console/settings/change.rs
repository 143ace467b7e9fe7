//! What new settings change: before they apply, and afterwards.

use super::effective::{NAMES, values};
use super::fields::LifecycleForm;
use crate::console::address::SETTINGS;
use crate::console::parts::{
    Tone, command, digest, facts, form, hidden, mark, notice, prefix_name, section, size, source_of, submit, table,
};
use crate::console::times::time;
use maud::{Html, html};
use portolan_registry::{LifecycleChange, LifecycleSettings, RetentionReport, TagRetention};
use std::collections::BTreeMap;

/// Most tags and repositories that a page lists.
const MAX_LISTED: usize = 40;

/// The effect of settings that do not apply yet, with the button that saves them.
pub(super) fn preview(change: &LifecycleChange, entered: &LifecycleForm, now_ms: u64) -> Html {
    let address = format!("{SETTINGS}{}", change.prefix);
    let ends_protection = change.expires_immutable || !change.ended_protections.is_empty();
    let save = html! {
        (entered.hidden())
        (hidden("step", "save"))
        @if change.expires_immutable { (hidden("expire_immutable", "true")) }
        (submit(if ends_protection { "Save, and end the protection" } else { "Save the settings" }))
    };
    html! {
        @for ended in &change.ended_protections {
            (notice(Tone::Bad, &html! { p { "These settings end an inherited protection: " code { (ended.to_string()) } } }))
        }
        (warnings(change))
        (section("New settings", &differences(&change.before, &change.settings, &change.inherited)))
        @if let Some(plan) = &change.plan { (section("Images that expire now", &expiring(plan, now_ms))) }
        (form(&address, &save))
        (form(&address, &html! { (entered.hidden()) (hidden("step", "edit")) (submit("Edit the settings again")) }))
        p { a href=(address) { "Leave the settings as they are" } }
    }
}

/// The settings that apply now, and how to undo the change.
pub(super) fn saved(change: &LifecycleChange, has_quota: bool) -> Html {
    let address = format!("{SETTINGS}{}", change.prefix);
    let has_expiring = change.plan.as_ref().is_some_and(|plan| plan.expiring_tags + plan.expiring_images > 0);
    let prefix = change.prefix.as_argument();
    let before = LifecycleForm::of_settings(&change.before, has_quota).replacing(&change.settings);
    html! {
        (notice(Tone::Good, &html! { p { "The settings of " (prefix_name(change.prefix.as_str())) " are saved." } }))
        (warnings(change))
        (differences(&change.before, &change.settings, &change.inherited))
        (form(&address, &html! { (before.hidden()) (submit("Undo the change")) }))
        @if has_expiring {
            p { "Images expire now by these rules. This command restores them from the trash:" }
            (command(&format!("portolan gc restore {prefix} --since 1h --by-rule")))
        }
        p { a href=(address) { "Back to the settings" } }
    }
}

/// Above the form, after somebody else has changed the settings to `now`: what is different. `before`: the settings
/// that the person has seen.
pub(super) fn outdated(before: Option<&LifecycleSettings>, now: &LifecycleSettings) -> Html {
    html! {
        (notice(Tone::Bad, &html! {
            p { strong { "Somebody else has changed these settings, so yours are not saved." } }
            p { "The form has your changes, and the new values of the other fields. Preview the change again." }
        }))
        @if let Some(before) = before { (section("Changes by others", &differences(before, now, &BTreeMap::new()))) }
    }
}

/// The value of each setting, or else the one that the prefix inherits from those `above`.
fn shown(own: &LifecycleSettings, above: &BTreeMap<String, LifecycleSettings>) -> impl Iterator<Item = Html> {
    let inherited = |position: usize| {
        above.iter().rev().find_map(|(prefix, settings)| {
            let value = values(settings).into_iter().nth(position)??;
            Some(html! { (value) " (from " (prefix_name(prefix)) ")" })
        })
    };
    let own = values(own).into_iter().enumerate();
    own.map(move |(position, value)| value.or_else(|| inherited(position)).unwrap_or_else(|| html! { "inherited" }))
}

/// The settings that are different.
fn differences(
    before: &LifecycleSettings,
    after: &LifecycleSettings,
    above: &BTreeMap<String, LifecycleSettings>,
) -> Html {
    let pairs = shown(before, above).zip(shown(after, above));
    let rows = NAMES.into_iter().zip(pairs).map(|(name, (before, after))| (name, before, after));
    let rows: Vec<Vec<Html>> = rows
        .filter(|(_, before, after)| source_of(before) != source_of(after))
        .map(|(name, before, after)| vec![html! { (name) }, before, after])
        .collect();
    html! {
        @if rows.is_empty() {
            p { "All settings stay the same." }
        } @else {
            (table("Changed settings", &["Setting", "Before", "After"], &rows))
        }
    }
}

fn warnings(change: &LifecycleChange) -> Html {
    let emptied = change.plan.as_ref().map_or(&[][..], |plan| plan.emptied_repositories.as_slice());
    html! {
        @for warning in &change.warnings { (notice(Tone::Warning, &html! { p { (warning) } })) }
        @if !emptied.is_empty() {
            (notice(Tone::Warning, &html! {
                p { strong { "These repositories lose all of their images:" } }
                ul { @for name in emptied.iter().take(MAX_LISTED) { li { (name) } } }
                @if emptied.len() > MAX_LISTED { p { "and " (emptied.len() - MAX_LISTED) " more" } }
            }))
        }
    }
}

fn expiring(plan: &RetentionReport, now_ms: u64) -> Html {
    let row = |tag: &TagRetention| {
        let pulled = tag.pulled_at.as_ref().map_or_else(|| html! { "none known" }, |at| time(at, now_ms));
        let name = format!("{}:{}", tag.repository, tag.tag);
        vec![
            html! { (name) @if tag.immutable { " " (mark(Tone::Warning, "immutable")) } },
            digest(&tag.digest.to_string()),
            time(&tag.pushed_at, now_ms),
            pulled,
            html! { (tag.reason) },
        ]
    };
    let rows: Vec<Vec<Html>> = plan.tags.iter().filter(|tag| tag.due).take(MAX_LISTED).map(row).collect();
    let has_no_tags = plan.tags.is_empty() && plan.untagged_images == 0 && !plan.truncated;
    html! {
        (facts(&[
            ("Tags", html! { (plan.expiring_tags) }),
            ("Images", html! { (plan.expiring_images) }),
            ("Images without a tag", html! { (plan.untagged_images) }),
            ("Space that they free later", html! { (size(plan.expiring_bytes)) }),
        ]))
        @if has_no_tags { p { "The rules apply to no tag yet. Check the prefix." } }
        @if !rows.is_empty() {
            p { "The first of these tags:" }
            (table("Expiring tags", &["Tag", "Image", "Pushed", "Last pull", "Reason"], &rows))
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LifecycleChange, LifecycleForm, outdated, preview, saved};
    use portolan_oci::Digest;
    use serde_json::{Value, json};

    /// New rules and a slightly larger quota for `team`.
    fn change(plan: &Value) -> LifecycleChange {
        serde_json::from_value(json!({
            "prefix": "team",
            "before": {"immutable": "v*", "quota_bytes": 2_000_000_000_000_u64},
            "settings": {"immutable": "v*", "quota_bytes": 2_000_000_001_000_u64, "retention": ["untagged <b>"]},
            "plan": plan, "dry_run": true, "warnings": ["beware <b>"],
        }))
        .unwrap()
    }

    fn plan() -> Value {
        let tag = |name: &str, due: bool| {
            json!({
                "repository": "team/app", "tag": name, "digest": Digest::sha256_of(b"x"), "due": due,
                "pushed_at": "2025-11-18T10:20:31.000Z", "pulled_at": null, "expires_at": null, "reason": "expire <b>",
            })
        };
        json!({
            "tags": [tag("pr-1", true), tag("main-1", false)], "expiring_tags": 212, "expiring_images": 253,
            "untagged_images": 41, "expiring_bytes": 38_000_000_000_u64, "emptied_repositories": ["team/old"],
            "truncated": true,
        })
    }

    #[test]
    fn a_preview_has_everything_that_is_lost() {
        let change = change(&plan());
        let entered = LifecycleForm::of_settings(&change.settings, true);
        let html = preview(&change, &entered, 0).into_string();
        let expected =
            ["212", "253", "38 GB", "team/old", "team/app:pr-1", "inherited", "untagged &lt;b&gt;", "Save the"];
        for text in expected {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("main-1") && !html.contains("<b>") && !html.contains("Immutable tags"), "{html}");
        assert!(html.contains("Quota"), "a small difference counts: {html}");
    }

    #[test]
    fn an_outdated_form_says_what_others_have_changed() {
        let LifecycleChange { before, settings, .. } = change(&Value::Null);
        let html = outdated(Some(&before), &settings).into_string();
        assert!(html.contains("role=\"alert\"") && html.contains("untagged &lt;b&gt;"), "{html}");
        assert!(!html.contains("Immutable tags"), "it has not changed: {html}");
    }

    #[test]
    fn saved_settings_can_be_undone() {
        let html = saved(&change(&plan()), false).into_string();
        assert!(html.contains("portolan gc restore team --since 1h --by-rule"), "{html}");
        assert!(html.contains("name=\"immutable\" value=\"v*\"") && html.contains("Undo"), "{html}");
        assert!(!html.contains("name=\"quota\""), "{html}");
        assert!(!saved(&change(&Value::Null), false).into_string().contains("gc restore"));
    }
}
