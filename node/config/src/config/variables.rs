//! Distinguishes variables of the environment that are settings, belong to other programs, or have no effect although
//! they look like settings.

use std::collections::{BTreeMap, BTreeSet};

/// Prefix of the names of settings.
pub(crate) const PREFIX: &str = "PORTOLAN_";

/// Variable with the name of this machine.
pub const HOST_NAME: &str = "HOSTNAME";

/// Variables of the command line, which a node may inherit.
const CLIENT_VARIABLES: [&str; 8] = [
    "PORTOLAN_CONFIG",
    "PORTOLAN_SERVER",
    "PORTOLAN_CA",
    "PORTOLAN_ADMIN_TOKEN_FILE",
    "PORTOLAN_USER",
    "PORTOLAN_PASSWORD",
    "PORTOLAN_SABOTAGE",
    "PORTOLAN_SABOTAGE_TOLD",
];

/// The variable that overrides a key.
pub(crate) fn variable_of(table: &str, key: &str) -> String {
    format!("{PREFIX}{}_{}", table.to_uppercase(), key.to_uppercase())
}

/// Whether a variable that is not a setting looks like one. The case of its letters does not matter.
pub(crate) fn looks_like_a_setting(name: &str) -> bool {
    let begins = name.get(..PREFIX.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(PREFIX));
    begins && !CLIENT_VARIABLES.contains(&name)
}

/// Whether Kubernetes sets a variable with this name. It does so in every container of a namespace that has a Service
/// with a name such as `portolan-peer`.
pub(crate) fn is_service_link(name: &str) -> bool {
    let after = |word| name.split_once(word).map(|(_, rest)| rest);
    let is_port = after("_PORT").is_some_and(|rest| {
        rest.is_empty()
            || rest.strip_prefix('_').is_some_and(|rest| rest.starts_with(|byte: char| byte.is_ascii_digit()))
    });
    is_port || name.ends_with("_SERVICE_HOST") || after("_SERVICE_PORT").is_some()
}

/// Whether a user has set a variable that is named like one of Kubernetes, which would contain an address such as
/// `tcp://10.0.0.1:5000`.
pub(crate) fn is_port_number(name: &str, value: &str) -> bool {
    name.ends_with("_PORT")
        && !name.ends_with("_SERVICE_PORT")
        && !name.contains("_PORT_")
        && value.parse::<u16>().is_ok()
}

/// Returns a warning that a variable has no effect, with the settings that the user may have meant.
pub(crate) fn no_effect_warning(name: &str, known: &BTreeMap<&'static str, BTreeSet<&'static str>>) -> String {
    let rest = name.get(PREFIX.len()..).unwrap_or_default().to_lowercase();
    let listen = rest.strip_suffix("port").map(|table| format!("{table}listen"));
    let settings = known.iter().flat_map(|(table, keys)| keys.iter().map(move |key| (*key, format!("{table}_{key}"))));
    let suggestions = settings.filter(|(key, full)| rest == *key || rest == *full || listen.as_ref() == Some(full));
    let suggestions: Vec<String> = suggestions.map(|(_, full)| format!("{PREFIX}{}", full.to_uppercase())).collect();
    if suggestions.is_empty() {
        format!("the variable {name} has no effect: no setting has this name")
    } else {
        format!("the variable {name} has no effect; did you mean {}?", suggestions.join(" or "))
    }
}

#[cfg(test)]
mod tests {
    use super::{is_port_number, no_effect_warning};

    #[test]
    fn the_warning_about_an_ignored_variable_suggests_settings() {
        let known = [("node", ["name", "data_dir"].into()), ("ops", ["listen"].into()), ("public", ["listen"].into())];
        let known = known.into();
        for (name, suffix) in [
            ("PORTOLAN_LISTEN", "did you mean PORTOLAN_OPS_LISTEN or PORTOLAN_PUBLIC_LISTEN?"),
            ("PORTOLAN_DATA_DIR", "did you mean PORTOLAN_NODE_DATA_DIR?"),
            ("PORTOLAN_PUBLIC_PORT", "did you mean PORTOLAN_PUBLIC_LISTEN?"),
            ("portolan_public_listen", "did you mean PORTOLAN_PUBLIC_LISTEN?"),
            ("PORTOLAN_COLOUR", "no setting has this name"),
        ] {
            let warning = no_effect_warning(name, &known);
            assert!(
                warning.starts_with(&format!("the variable {name} has no effect")) && warning.ends_with(suffix),
                "{warning}"
            );
        }
    }

    #[test]
    fn a_port_number_is_distinguished_from_kubernetes_service_links() {
        for (name, value, want) in [
            ("PORTOLAN_PUBLIC_PORT", "5000", true),
            ("PORTOLAN_PUBLIC_PORT", "tcp://10.0.0.1:5000", false),
            ("PORTOLAN_PUBLIC_SERVICE_PORT", "5000", false),
            ("PORTOLAN_PUBLIC_PORT_5000_TCP_PORT", "5000", false),
        ] {
            assert_eq!(is_port_number(name, value), want, "{name}={value}");
        }
    }
}
