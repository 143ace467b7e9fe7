//! Properties of every configuration, valid or not. The fuzz target in `node/oci/fuzz` and the replay of its findings
//! share them.

use crate::config::{EnrollmentSettings, NodeConfig, is_name};
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

/// Line of an input between the configuration file and the environment.
const ENVIRONMENT: &str = "--- environment";
/// Placeholder in an input for the folder with the files below.
const CERTIFICATES: &str = "CERTS";
const MAX_DURATION: Duration = Duration::from_millis(366 * 24 * 3600 * 1000);
/// Names and PEM labels of the certificates and the key. A configuration is checked only for valid PEM, not for valid
/// content.
const FILES: [(&str, &str); 3] = [("ca.pem", "CERTIFICATE"), ("node.pem", "CERTIFICATE"), ("node.key", "PRIVATE KEY")];

/// Writes the files to which valid inputs refer.
pub(crate) fn write_certificate_files(folder: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    for (name, label) in FILES {
        std::fs::write(folder.join(name), format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n"))?;
    }
    Ok(())
}

/// Checks one input: the text of a file, optionally followed by the line `--- environment` and a `NAME=value` on each
/// further line.
pub(crate) fn check(input: &[u8], certificates: &Path) {
    let Ok(input) = std::str::from_utf8(input) else { return };
    // Reads of such files may block or never end.
    if ["/dev", "/proc", "/sys"].iter().any(|folder| input.contains(folder)) {
        return;
    }
    let input = input.replace(CERTIFICATES, &certificates.display().to_string());
    let (text, environment) = input.split_once(&format!("{ENVIRONMENT}\n")).unwrap_or((&input, ""));
    let variables: Vec<(String, String)> = environment
        .lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let parsed = read(text, &variables);
    assert_eq!(parsed, read(text, &variables), "the result is not deterministic");
    match NodeConfig::parse(text, variables.iter().cloned()) {
        Err(problems) => {
            assert!(!problems.0.is_empty(), "an error without problems");
            check_order(&problems.0.iter().map(|problem| format!("{:?}", problem.source)).collect::<Vec<_>>());
            check_lines(&problems.to_string(), problems.0.len(), text);
        }
        Ok(config) => {
            check_valid(&config);
            check_equivalent_inputs(text, &variables, &config);
        }
    }
}

/// The configuration or its problems, for comparisons. Warnings are omitted, because they depend on the notation and
/// not on the meaning.
fn read(text: &str, variables: &[(String, String)]) -> Result<String, String> {
    match NodeConfig::parse(text, variables.iter().cloned()) {
        Ok(config) => Ok(meaning(config)),
        Err(problems) => Err(problems.to_string()),
    }
}

fn meaning(mut config: NodeConfig) -> String {
    config.warnings.clear();
    config.configured_limits.clear();
    format!("{config:?}")
}

/// Checks the order of the problems: by line in the file, then variables, then missing settings.
fn check_order(sources: &[String]) {
    let ranks: Vec<(u8, usize)> = sources
        .iter()
        .map(|source| match source.strip_prefix("Line(") {
            Some(line) => (0, line.trim_end_matches(')').parse().expect("a line number")),
            None if source.starts_with("Variable") => (1, 0),
            None => (2, 0),
        })
        .collect();
    assert!(ranks.is_sorted(), "{sources:?}");
}

/// Checks that each problem is one line without control characters and keys, and names a line that exists.
fn check_lines(output: &str, count: usize, text: &str) {
    let lines: Vec<&str> = output.split('\n').collect();
    assert_eq!(lines.len(), count + 1, "{output:?}");
    assert!(!output.contains(|character: char| character.is_control() && character != '\n'), "{output:?}");
    assert!(!output.contains("-----BEGIN"), "the output contains a private key: {output:?}");
    let last = text.bytes().filter(|byte| *byte == b'\n').count() + 1;
    for line in lines {
        let number = line.trim_start().strip_prefix("line ").and_then(|rest| rest.split_once(": ")?.0.parse().ok());
        assert!(number.is_none_or(|number: usize| (1..=last).contains(&number)), "{line} of {last}");
    }
}

fn check_valid(config: &NodeConfig) {
    assert_eq!(config.listed_id().is_none(), config.members.is_empty());
    if let Some(id) = config.listed_id() {
        let member = &config.members[usize::try_from(id.0).expect("an id fits into usize") - 1];
        assert_eq!((&member.name, &member.region), (&config.node.name, &config.node.region));
    }
    assert!(config.node.zone.is_empty() || is_name(&config.node.zone), "{:?}", config.node.zone);
    for (index, member) in config.members.iter().enumerate() {
        assert!(is_name(&member.name) && is_name(&member.region), "{member:?}");
        let previous = &config.members[..index];
        assert!(previous.iter().all(|other| other.name != member.name && other.peer != member.peer), "{member:?}");
        let port = member.peer.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        assert!(port.is_some_and(|port| port > 0), "{member:?}");
    }
    assert!(config.auth.is_explicit() || config.public.listen.ip().is_loopback(), "{}", config.public.listen);
    for duration in [config.shutdown, config.bootstrap_report] {
        assert!(duration > Duration::ZERO && duration <= MAX_DURATION, "{duration:?}");
    }
    let listeners = [config.public.listen, config.peer.listen, config.ops_listen];
    for (index, address) in listeners.iter().enumerate() {
        let is_duplicate = listeners[..index].iter().any(|other| other == address && address.port() != 0);
        assert!(!is_duplicate, "two listeners have the address {address}");
    }
    assert!(!config.node.data_dir.as_os_str().is_empty());
    assert!(is_name(&config.node.name) && is_name(&config.node.region), "{:?}", config.node);
    if let Some(EnrollmentSettings { creates_cluster, secret_file }) = &config.enrollment {
        assert!(config.members.is_empty() && (*creates_cluster || secret_file.is_some()));
        assert!(secret_file.as_ref().is_none_or(|file| file.is_absolute()), "{secret_file:?}");
    }
    assert!(config.public.tls_names.is_empty() || config.public.tls.is_some(), "names without a certificate");
}

/// Checks that a configuration keeps its meaning with a comment at the end, and when variables repeat its settings. An
/// unknown table is refused.
fn check_equivalent_inputs(text: &str, variables: &[(String, String)], config: &NodeConfig) {
    let meaning = read(text, variables);
    assert_eq!(read(&format!("{text}\n# The end."), variables), meaning, "a comment at the end changes the meaning");
    let unknown = read(&format!("{text}\n[colours]\n"), variables).expect_err("an unknown table is refused");
    assert!(unknown.contains("[colours]"), "{unknown}");
    let repeated = as_variables(config);
    let others = variables.iter().filter(|(name, _)| !repeated.iter().any(|(own, _)| name.eq_ignore_ascii_case(own)));
    let all: Vec<_> = others.chain(&repeated).cloned().collect();
    assert_eq!(read(text, &all), meaning, "variables with the same settings change the meaning: {repeated:?}");
}

fn as_variables(config: &NodeConfig) -> Vec<(String, String)> {
    let mut members = String::from("[");
    for member in &config.members {
        let [name, region, peer] =
            [&member.name, &member.region, &member.peer].map(|text| toml::Value::String(text.clone()));
        let _ = write!(members, "{{ name = {name}, region = {region}, peer = {peer} }}, ");
    }
    members.push(']');
    let values = [
        ("NODE_NAME", config.node.name.clone()),
        ("NODE_REGION", config.node.region.clone()),
        ("NODE_ROLE", format!("{:?}", config.node.role).to_lowercase()),
        ("NODE_DATA_DIR", config.node.data_dir.display().to_string()),
        ("CLUSTER_MEMBERS", members),
        ("PUBLIC_LISTEN", config.public.listen.to_string()),
        ("PEER_LISTEN", config.peer.listen.to_string()),
        ("PEER_ADVERTISE", config.peer.advertise.clone()),
        ("OPS_LISTEN", config.ops_listen.to_string()),
        ("LIMITS_SHUTDOWN_MS", config.shutdown.as_millis().to_string()),
        ("LIMITS_BOOTSTRAP_REPORT_MS", config.bootstrap_report.as_millis().to_string()),
    ];
    // An empty list is refused, but a missing one is valid.
    let is_valid = |key: &str| key != "CLUSTER_MEMBERS" || !config.members.is_empty();
    let values = values.into_iter().filter(|(key, _)| is_valid(key));
    values.map(|(key, value)| (format!("PORTOLAN_{key}"), value)).collect()
}
