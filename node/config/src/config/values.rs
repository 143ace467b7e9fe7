//! Valid values of single keys: descriptions for messages, and ranges of numbers.

use toml::Value;

/// Description of the valid values of a key, if the message of its type is not specific enough.
pub(crate) fn allowed(table: &str, key: &str) -> Option<&'static str> {
    Some(match (table, key) {
        ("public" | "peer" | "ops", "listen") => {
            "an IP address and a port such as \"127.0.0.1:5000\", or \"0.0.0.0:5000\" for all addresses of this machine"
        }
        ("node", "role") => "\"full\", \"witness\" or \"edge\"",
        ("cluster", "profile") => "\"lan\", \"wan\" or \"global\"",
        ("cluster", "members") => {
            "a list of nodes such as [{ name = \"a\", region = \"eu\", peer = \"10.0.0.1:7000\" }]"
        }
        ("cluster", "secret_file") => "the absolute path of a file",
        ("auth", "mode") => "\"open\" or \"enforce\"",
        ("audit", "pulls_percent") => "a whole number from 0 to 100",
        ("audit", "syslog") => "a host and a port such as \"siem.example.org:6514\"",
        ("audit", "otlp") => "a URL such as \"https://collector.example.org:4318/v1/logs\"",
        ("replication", "deltas") => "\"auto\", \"always\" or \"never\"",
        ("storage", "verify_reads") => "\"always\", \"interval\" or \"never\"",
        ("node", _) | ("cluster", "name") => "a string",
        ("public", "tls_cert" | "tls_key" | "client_ca") | ("peer" | "audit", "ca" | "cert" | "key") => {
            "the path of a PEM file"
        }
        ("public", "tls_names") => {
            "a list of host names and IP addresses such as [\"registry.example.org\", \"192.0.2.1\"]"
        }
        ("public", "trusted_proxies") => "a list of networks or IP addresses such as [\"10.0.0.0/8\", \"192.0.2.7\"]",
        ("public", "cors_origins") => "a list of origins such as [\"https://ui.example.org\"]",
        ("upstreams", "credential_helpers") => "a list of names such as [\"ecr-login\"]",
        ("webhooks", "allow_hosts") => "a list of hosts with ports such as [\"ci.corp.example:443\"]",
        ("peer", "advertise") => "a host and a port such as \"node-a.example.org:7000\"",
        ("peer", "seeds") => "a list of addresses such as [\"node-a.example.org:7000\"]",
        _ => return None,
    })
}

/// The correct form of an address that other programs accept.
pub(crate) fn hint(key: &str, value: &Value) -> Option<String> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let (host, port) = text.rsplit_once(':').unwrap_or(("", &text));
    let address = match host {
        "" | "*" => "0.0.0.0",
        "localhost" => "127.0.0.1",
        _ => return None,
    };
    (key == "listen" && port.parse::<u16>().is_ok()).then(|| format!("; write \"{address}:{port}\""))
}

/// Longest duration: 366 days in milliseconds. A longer one is probably in the wrong unit.
const LONGEST_MS: i64 = 366 * 24 * 3600 * 1000;
/// Largest size: 1 PiB. A larger one is probably in the wrong unit.
const LARGEST_BYTES: i64 = 1 << 50;

/// Keys for which 0 is valid and means "none" or "immediately".
const ZERO_ALLOWED: [(&str, &str); 15] = [
    ("cluster", "remote_peers"),
    ("cluster", "early_commit_rtt_ms"),
    ("replication", "scrub_bytes_per_second"),
    ("reads", "cache_bytes"),
    ("storage", "reserve_bytes"),
    ("deletes", "fence_timeout_ms"),
    ("deletes", "grace_ms"),
    ("uploads", "owner_wait_ms"),
    ("limits", "queued_requests"),
    ("limits", "drain_ms"),
    ("limits", "leave_ms"),
    ("limits", "maintenance_wait_ms"),
    ("limits", "principal_requests"),
    ("limits", "principal_bytes"),
    ("audit", "pulls_percent"),
];

/// Lifetimes of a token, in milliseconds: clients ask for new ones a minute before the end, and the keys of a node
/// have to outlive its tokens.
const TOKEN_MS: (i64, i64) = (60_000, 24 * 3600 * 1000);

/// The message about a number outside of its range.
pub(crate) fn out_of_range(table: &str, key: &str, value: &Value) -> Option<String> {
    let number = value.as_integer()?;
    let lowest = i64::from(!ZERO_ALLOWED.contains(&(table, key)));
    let (lowest, highest, unit) = if (table, key) == ("auth", "token_ms") {
        (TOKEN_MS.0, TOKEN_MS.1, " milliseconds")
    } else if (table, key) == ("scan", "jobs") {
        (lowest, 64, "")
    } else if key.ends_with("_percent") {
        (lowest, 100, "")
    } else if key.ends_with("_ms") {
        (lowest, LONGEST_MS, " milliseconds")
    } else if key.ends_with("_bytes") {
        (lowest, LARGEST_BYTES, " bytes")
    } else {
        (lowest, i64::from(u32::MAX), "")
    };
    (!(lowest..=highest).contains(&number)).then(|| format!("must be from {lowest} to {highest}{unit}"))
}
