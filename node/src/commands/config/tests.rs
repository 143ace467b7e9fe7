#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{ORIGINS, describe_setting, load_as_at_start, render, toml_to_json};
use portolan_config::config::NodeConfig;
use portolan_config::config::report::{EffectiveSetting, effective_settings};
use serde_json::json;

/// A node that creates its cluster. It needs no certificates yet.
const FILE: &str = r#"
[node]
data_dir = "/nonexistent/data \"1\""
[cluster]
create = true
[limits]
shutdown_ms = 90000
"#;

fn settings(text: &str, variables: &[(&str, &str)]) -> Vec<EffectiveSetting> {
    effective_settings(text, variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

#[test]
fn the_shown_settings_are_a_configuration_file_with_the_same_settings() {
    let variables = [("HOSTNAME", "eu-1.example.org"), ("PORTOLAN_PUBLIC_PLAIN_HTTP", "true")];
    let shown = settings(FILE, &variables);
    let text = render(&shown);
    for (setting, origin) in [
        ("name = \"eu-1\"", "default"),
        ("shutdown_ms = \"90s\"", "line 7"),
        ("plain_http = true", "PORTOLAN_PUBLIC_PLAIN_HTTP"),
    ] {
        let line = format!("{setting:<ORIGINS$}  # {origin}");
        assert!(text.lines().any(|found| found == line), "{line:?} is not in\n{text}");
    }
    assert!(text.starts_with("[node]\n") && text.contains("\n# zone is not set\n"), "{text}");
    // The file replaces the variables, and the name of the machine.
    NodeConfig::parse(&text, []).unwrap_or_else(|problems| panic!("{problems}\n{text}"));
    let values = |settings: &[EffectiveSetting]| -> Vec<(String, String)> {
        settings.iter().map(|setting| (setting.key.clone(), setting.value.clone())).collect()
    };
    assert_eq!(values(&settings(&text, &[])), values(&shown));
}

#[test]
fn scripts_get_the_value_and_the_origin_of_each_setting() {
    let settings = settings(FILE, &[("HOSTNAME", "eu-1"), ("PORTOLAN_PUBLIC_PLAIN_HTTP", "true")]);
    for (key, value, source, line) in [
        ("limits.shutdown_ms", json!("90s"), "file", json!(7)),
        ("public.plain_http", json!(true), "PORTOLAN_PUBLIC_PLAIN_HTTP", json!(null)),
        ("peer.seeds", json!([]), "default", json!(null)),
        ("node.zone", json!(null), "default", json!(null)),
    ] {
        let setting = settings.iter().find(|setting| setting.key == key).unwrap();
        let (table, key) = key.split_once('.').unwrap();
        let expected = json!({ "table": table, "key": key, "value": value, "source": source, "line": line });
        assert_eq!(describe_setting(setting), expected);
    }
    assert_eq!(toml_to_json("(the content of a PEM file)"), json!("(the content of a PEM file)"));
}

#[test]
fn the_check_refuses_the_key_of_another_certificate_as_the_start_does() {
    let folder = tempfile::tempdir().unwrap();
    let [file, cert, key] = ["portolan.toml", "cert.pem", "key.pem"].map(|name| folder.path().join(name));
    let own = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&own).unwrap();
    std::fs::write(&cert, certificate.pem()).unwrap();
    std::fs::write(&file, format!("{FILE}[public]\ntls_cert = '{}'\ntls_key = '{}'\n", cert.display(), key.display()))
        .unwrap();
    std::fs::write(&key, own.serialize_pem()).unwrap();
    load_as_at_start(&file).unwrap();
    std::fs::write(&key, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem())
        .unwrap();
    let error = load_as_at_start(&file).unwrap_err().to_string();
    assert!(error.contains("does not match"), "{error}");
}
