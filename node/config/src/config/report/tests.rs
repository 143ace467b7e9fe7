#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{EffectiveSetting, SettingOrigin, effective_settings};
use crate::config::tests::certificates;
use std::path::Path;

const FILE: &str = r#"
[node]
name = "a"
region = "eu"
data_dir = "/nonexistent"
[cluster]
members = [{ name = "a", region = "eu", peer = "10.0.0.1:7000" }]
[public]
plain_http = true
[peer]
ca = "CERTS/ca.pem"
cert = "CERTS/node.pem"
key = "CERTS/node.key"
[audit]
otlp = "https://audit:secret@collector.example.org/v1/logs"
"#;

fn settings(certificates: &Path, variables: &[(&str, &str)]) -> Vec<EffectiveSetting> {
    let text = FILE.replace("CERTS", &certificates.display().to_string());
    effective_settings(&text, variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

fn find<'a>(settings: &'a [EffectiveSetting], key: &str) -> &'a EffectiveSetting {
    settings.iter().find(|setting| setting.key == key).unwrap_or_else(|| panic!("no {key}"))
}

#[test]
fn each_setting_has_its_value_and_its_origin() {
    let certificates = certificates();
    let variables = [("PORTOLAN_AUTH_MODE", "enforce"), ("PORTOLAN_LIMITS_SHUTDOWN_MS", "1500")];
    let settings = settings(certificates.path(), &variables);
    let variable = |name: &str| SettingOrigin::Variable(name.to_owned());
    for (key, value, source) in [
        ("node.region", "\"eu\"", SettingOrigin::Line(4)),
        ("node.role", "\"full\"", SettingOrigin::Default),
        ("node.zone", "", SettingOrigin::Default),
        ("limits.shutdown_ms", "\"1500ms\"", variable("PORTOLAN_LIMITS_SHUTDOWN_MS")),
        ("auth.mode", "\"enforce\"", variable("PORTOLAN_AUTH_MODE")),
        // Defaults that depend on other settings.
        ("public.listen", "\"0.0.0.0:5000\"", SettingOrigin::Default),
        ("peer.advertise", "\"10.0.0.1:7000\"", SettingOrigin::Default),
        ("cluster.profile", "\"wan\"", SettingOrigin::Default),
        ("reads.without_leader", "\"serve-stale\"", SettingOrigin::Default),
        ("storage.reserve_bytes", "\"1GiB\"", SettingOrigin::Default),
        ("cluster.suspect_phi", "8.0", SettingOrigin::Default),
    ] {
        let expected = EffectiveSetting { key: key.to_owned(), value: value.to_owned(), source };
        assert_eq!(find(&settings, key), &expected);
    }
    let members = &find(&settings, "cluster.members").value;
    assert_eq!(members, "[\n    { name = \"a\", peer = \"10.0.0.1:7000\", region = \"eu\" },\n]");
}

#[test]
fn a_password_is_compared_but_not_shown() {
    let certificates = certificates();
    let other = [("PORTOLAN_AUDIT_OTLP", "https://audit:other@collector.example.org/v1/logs")];
    let [before, after] = [&[][..], &other].map(|variables| settings(certificates.path(), variables));
    let [before, after] = [&before, &after].map(|settings| find(settings, "audit.otlp"));
    assert_ne!(before.value, after.value);
    for setting in [before, after] {
        assert_eq!(setting.shown_value(), "\"(a URL with a user name or password)\"");
    }
}
