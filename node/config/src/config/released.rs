//! Configurations and variables of released versions stay valid, because an upgrade replaces only the binary.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::tests::{certificates, parse};
use std::path::Path;
use toml::Value;

/// Files of each released version. Together they have every key of that version.
const RELEASED: [[(&str, &str); 3]; 5] = [
    [
        ("e2c0929/every-key.toml", include_str!("../../../../chaos-tests/released/e2c0929/config/every-key.toml")),
        ("e2c0929/readme.toml", include_str!("../../../../chaos-tests/released/e2c0929/config/readme.toml")),
        ("e2c0929/dev.toml", include_str!("../../../../chaos-tests/released/e2c0929/config/dev.toml")),
    ],
    [
        ("c9531511/every-key.toml", include_str!("../../../../chaos-tests/released/c9531511/config/every-key.toml")),
        ("c9531511/joining.toml", include_str!("../../../../chaos-tests/released/c9531511/config/joining.toml")),
        ("c9531511/init.toml", include_str!("../../../../chaos-tests/released/c9531511/config/init.toml")),
    ],
    [
        ("6d68b630/every-key.toml", include_str!("../../../../chaos-tests/released/6d68b630/config/every-key.toml")),
        ("6d68b630/joining.toml", include_str!("../../../../chaos-tests/released/6d68b630/config/joining.toml")),
        ("6d68b630/init.toml", include_str!("../../../../chaos-tests/released/6d68b630/config/init.toml")),
    ],
    [
        ("2084bf5c/every-key.toml", include_str!("../../../../chaos-tests/released/2084bf5c/config/every-key.toml")),
        ("2084bf5c/joining.toml", include_str!("../../../../chaos-tests/released/2084bf5c/config/joining.toml")),
        ("2084bf5c/init.toml", include_str!("../../../../chaos-tests/released/2084bf5c/config/init.toml")),
    ],
    [
        ("71aaf1b1/every-key.toml", include_str!("../../../../chaos-tests/released/71aaf1b1/config/every-key.toml")),
        ("71aaf1b1/joining.toml", include_str!("../../../../chaos-tests/released/71aaf1b1/config/joining.toml")),
        ("71aaf1b1/init.toml", include_str!("../../../../chaos-tests/released/71aaf1b1/config/init.toml")),
    ],
];

/// Converts every key of a file into the equivalent variable.
fn variables(text: &str, certs: &Path) -> Vec<(String, String)> {
    let file: toml::Table = text.replace("CERTS", &certs.display().to_string()).parse().unwrap();
    let mut variables = Vec::new();
    for (table, keys) in file {
        for (key, value) in keys.as_table().unwrap() {
            let value = value.as_str().map_or_else(|| Value::to_string(value), str::to_owned);
            variables.push((format!("PORTOLAN_{}_{}", table.to_uppercase(), key.to_uppercase()), value));
        }
    }
    variables
}

#[test]
fn released_configurations_are_valid_as_files_and_as_variables() {
    let certs = certificates();
    for (name, text) in RELEASED.as_flattened() {
        let config = parse(text, certs.path(), &[]).unwrap_or_else(|problems| panic!("{name}: {problems}"));
        let variables = variables(text, certs.path());
        let variables: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let same = parse("", certs.path(), &variables).unwrap_or_else(|problems| panic!("{name}: {problems}"));
        assert_eq!(format!("{same:?}"), format!("{config:?}"), "{name}");
    }
}
