//! The form for retention, immutable tags, quota and restore window. An empty field inherits its setting.

use super::effective::quota_text;
use crate::console::parts::{area, checkbox, field, hidden};
use crate::console::refusal::PageRefusal;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::query::Query;
use portolan_registry::LifecycleSettings;
use portolan_registry::protections::{check_minutes, spell_minutes};
use portolan_units::{exact, parse};
use std::fmt::Display;

const RETENTION_HINT: &str = "One rule per line, such as: expire pr-* older 14d, keep v* always, or untagged 7d";
const IMMUTABLE_HINT: &str = "These tags never name another image, such as v*,!v*-rc*. A value replaces the inherited one, and !* selects no tag.";
const RESTORE_HINT: &str = "How long deleted images can be restored, such as 7d";

/// One of the settings in the form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LifecycleField {
    Retention,
    Immutable,
    Quota,
    Restore,
}

impl LifecycleField {
    pub(super) const ALL: [Self; 4] = [Self::Retention, Self::Immutable, Self::Quota, Self::Restore];
}

/// The texts in the form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LifecycleForm {
    /// One rule per line.
    retention: String,
    /// Whether no rule applies, not even an inherited one.
    has_no_rules: bool,
    immutable: String,
    /// `None`: the form lacks this field, because the person may not change it.
    quota: Option<String>,
    restore: String,
    /// The settings that the person has seen, of which others must not be replaced. `None`: a program sends the form.
    pub(super) before: Option<LifecycleSettings>,
}

impl LifecycleForm {
    /// The texts for the settings of the prefix itself.
    pub(super) fn of_settings(settings: &LifecycleSettings, has_quota: bool) -> Self {
        let LifecycleSettings { retention, immutable, quota_bytes, restore_ms } = settings;
        Self {
            retention: retention.as_ref().map(|rules| rules.join("\n")).unwrap_or_default(),
            has_no_rules: retention.as_ref().is_some_and(Vec::is_empty),
            immutable: immutable.clone().unwrap_or_default(),
            quota: has_quota.then(|| quota_bytes.map(quota_text).unwrap_or_default()),
            restore: restore_ms.map(|ms| spell_minutes(&exact::milliseconds(ms))).unwrap_or_default(),
            before: Some(settings.clone()),
        }
    }

    /// The same texts for a prefix that has other settings now.
    pub(super) fn replacing(self, now: &LifecycleSettings) -> Self {
        Self { before: Some(now.clone()), ..self }
    }

    /// The form after somebody else has changed the settings: it keeps what the person has changed, and has the new
    /// texts of the other fields.
    pub(super) fn merged(&self, now: &LifecycleSettings) -> Self {
        let Some(before) = &self.before else { return self.clone().replacing(now) };
        let texts = |settings| Self::of_settings(settings, self.quota.is_some());
        let (before, now) = (texts(before), texts(now));
        let rules = |form: &Self| (form.retention.clone(), form.has_no_rules);
        let (retention, has_no_rules) = merge(&rules(self), &rules(&before), &rules(&now));
        Self {
            retention,
            has_no_rules,
            immutable: merge(&self.immutable, &before.immutable, &now.immutable),
            quota: merge(&self.quota, &before.quota, &now.quota),
            restore: merge(&self.restore, &before.restore, &now.restore),
            before: now.before,
        }
    }

    /// The texts that a browser has sent.
    pub(super) fn read(form: &Query) -> Result<Self, PageRefusal> {
        let text = |name| form.get(name).unwrap_or_default().trim().to_owned();
        let before = form.get("before").map(serde_json::from_str).transpose();
        Ok(Self {
            // Browsers end lines with two characters.
            retention: text("retention").replace("\r\n", "\n"),
            has_no_rules: form.get("no_rules").is_some(),
            immutable: text("immutable"),
            quota: form.get("quota").map(|quota| quota.trim().to_owned()),
            restore: text("restore"),
            before: before.map_err(|_| invalid("form", "open the page again"))?,
        })
    }

    /// The settings that the texts mean. `own`: the settings so far, which keep their quota if the form lacks it.
    pub(super) fn settings(&self, own: &LifecycleSettings) -> Result<LifecycleSettings, PageRefusal> {
        let rules: Vec<String> =
            self.retention.lines().map(|rule| rule.trim().to_owned()).filter(|rule| !rule.is_empty()).collect();
        if self.has_no_rules && !rules.is_empty() {
            return Err(invalid("rules", "remove the rules, or uncheck \"No rules\""));
        }
        let restore = || {
            let ms = parse::milliseconds(&self.restore).map_err(|error| invalid("restore window", error))?;
            if own.restore_ms != Some(ms) {
                check_minutes(&self.restore).map_err(|advice| invalid("restore window", advice))?;
            }
            Ok::<_, PageRefusal>(ms)
        };
        Ok(LifecycleSettings {
            retention: (self.has_no_rules || !rules.is_empty()).then_some(rules),
            immutable: Some(self.immutable.clone()).filter(|tags| !tags.is_empty()),
            quota_bytes: match self.quota.as_deref() {
                None => own.quota_bytes,
                Some("") => None,
                Some(quota) => Some(parse_quota(quota)?),
            },
            restore_ms: if self.restore.is_empty() { None } else { Some(restore()?) },
        })
    }

    /// The fields with their texts.
    pub(super) fn fields(&self) -> Html {
        self.with_visible(&LifecycleField::ALL)
    }

    /// One field. The form sends the other texts unchanged.
    pub(super) fn only(&self, visible: LifecycleField) -> Html {
        self.with_visible(&[visible])
    }

    /// The same texts in a form that only asks for an approval.
    pub(super) fn hidden(&self) -> Html {
        self.with_visible(&[])
    }

    fn with_visible(&self, visible: &[LifecycleField]) -> Html {
        let line = |which, label, name, text: &str, hint| {
            if visible.contains(&which) { field(label, name, text, hint) } else { hidden(name, text) }
        };
        let before = self.before.as_ref().and_then(|before| serde_json::to_string(before).ok());

        html! {
            @if let Some(before) = before { (hidden("before", &before)) }
            @if visible.contains(&LifecycleField::Retention) {
                (area("Retention rules", "retention", &self.retention, RETENTION_HINT))
                p { (checkbox("No rules, also no inherited ones", "no_rules", "yes", self.has_no_rules)) }
            } @else {
                (hidden("retention", &self.retention))
                @if self.has_no_rules { (hidden("no_rules", "yes")) }
            }
            (line(LifecycleField::Immutable, "Immutable tags", "immutable", &self.immutable, IMMUTABLE_HINT))
            @if let Some(quota) = &self.quota {
                (line(LifecycleField::Quota, "Quota", "quota", quota, "Such as 500GB. Each blob counts once."))
            }
            (line(LifecycleField::Restore, "Restore window", "restore", &self.restore, RESTORE_HINT))
            @if !visible.is_empty() { p { "An empty field inherits its setting from a shorter prefix, or else the default." } }
        }
    }
}

/// What the person has entered, or the new value if that is the same as before.
fn merge<T: Clone + PartialEq>(entered: &T, before: &T, now: &T) -> T {
    if entered == before { now.clone() } else { entered.clone() }
}

fn invalid(what: &str, reason: impl Display) -> PageRefusal {
    PageRefusal::new(StatusCode::BAD_REQUEST, format!("invalid {what}: {reason}"))
}

/// Parses a quota. A number without a unit would be a few bytes, which blocks all uploads.
fn parse_quota(text: &str) -> Result<u64, PageRefusal> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid("quota", "give a size with its unit, such as 500GB"));
    }
    parse::size(text).map_err(|error| invalid("quota", error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LifecycleForm, LifecycleSettings};
    use portolan_api::query::{Query, encode};

    fn settings(retention: Option<&[&str]>, quota_bytes: Option<u64>) -> LifecycleSettings {
        LifecycleSettings {
            retention: retention.map(|rules| rules.iter().map(|rule| (*rule).to_owned()).collect()),
            immutable: Some("v*,!v*-rc*".to_owned()),
            quota_bytes,
            restore_ms: Some(36 * 60 * 60 * 1_000),
        }
    }

    #[test]
    fn a_form_that_nobody_changes_changes_nothing() {
        let all = settings(Some(&["expire pr-* older 14d", "untagged 7d"]), Some(2_000_000_000_000));
        for own in [all, settings(Some(&[]), Some(1 << 30)), settings(None, Some(7)), LifecycleSettings::default()] {
            for has_quota in [true, false] {
                let form = LifecycleForm::of_settings(&own, has_quota);
                assert_eq!(form.settings(&own).unwrap(), own, "{form:?}");
                let fields = form.fields().into_string();
                assert_eq!(fields.contains("name=\"quota\""), has_quota);
                assert_eq!(form.hidden().into_string().contains("name=\"quota\""), has_quota);
            }
        }
    }

    #[test]
    fn a_browser_sends_rules_with_other_line_ends() {
        let form = "retention=expire+a+older+1d%0D%0A%0D%0A+keep+b+always%0D%0A&immutable=&quota=2TB&restore=";
        let form = LifecycleForm::read(&Query::parse(form)).unwrap();
        let expected = LifecycleSettings {
            retention: Some(vec!["expire a older 1d".to_owned(), "keep b always".to_owned()]),
            quota_bytes: Some(2_000_000_000_000),
            ..LifecycleSettings::default()
        };
        assert_eq!(form.settings(&settings(None, Some(1))).unwrap(), expected);
    }

    #[test]
    fn a_form_keeps_what_the_person_has_changed_and_gets_what_others_have() {
        let (before, now) = (settings(Some(&["a", "b"]), None), settings(Some(&["a", "c"]), Some(7)));
        let json = encode(&serde_json::to_string(&before).unwrap());
        // The last field is the one that the person has changed.
        for (fields, rules, restore_ms) in [
            ("retention=a%0D%0Ab&quota=&restore=1d", &["a", "c"][..], 86_400_000),
            ("restore=36h&quota=&retention=a", &["a"], 129_600_000),
        ] {
            let form = LifecycleForm::read(&Query::parse(&format!("immutable=v*,!v*-rc*&before={json}&{fields}")));
            let merged = form.unwrap().merged(&now);
            let expected = LifecycleSettings { restore_ms: Some(restore_ms), ..settings(Some(rules), Some(7)) };
            assert_eq!((merged.settings(&now).unwrap(), merged.before.as_ref()), (expected, Some(&now)), "{fields}");
        }
    }

    #[test]
    fn texts_without_a_meaning_are_refused() {
        for (form, expected) in [
            ("quota=500", "invalid quota: give a size with its unit"),
            ("quota=many", "invalid quota: expected a size"),
            ("restore=soon", "invalid restore window: expected a duration"),
            ("restore=1M", "invalid restore window: expected a duration"),
            ("restore=6m", "invalid restore window: m could mean minutes or months"),
            ("retention=untagged+1d&no_rules=yes", "invalid rules: remove the rules"),
            ("before=sha256:00", "invalid form: open the page again"),
        ] {
            let form_read = LifecycleForm::read(&Query::parse(form));
            let refusal = form_read.and_then(|form| form.settings(&LifecycleSettings::default())).unwrap_err();
            assert!(refusal.message.starts_with(expected), "{form}: {refusal:?}");
        }
    }
}
