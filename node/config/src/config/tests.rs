//! The messages about each kind of problem in a configuration.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{ConfigProblems, NodeConfig};
use portolan_auth::AuthMode;
use portolan_consensus::TimingProfile;
use portolan_meta::id::NodeId;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const VALID: &str = r#"
[node]
name = "a"
region = "eu-west"
data_dir = "/var/lib/portolan"

[cluster]
members = [
  { name = "a", region = "eu-west", peer = "10.0.0.1:7000" },
  { name = "b", region = "us-east", peer = "10.0.0.2:7000" },
]

[public]
plain_http = true

[peer]
ca = "CERTS/ca.pem"
cert = "CERTS/node.pem"
key = "CERTS/node.key"

[auth]
mode = "open"
"#;

/// Creates a folder with one certificate and its key, under the names that `VALID` uses.
pub(super) fn certificates() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let certified = rcgen::generate_simple_self_signed(vec!["portolan-peer".to_owned()]).unwrap();
    std::fs::write(folder.path().join("ca.pem"), certified.cert.pem()).unwrap();
    std::fs::write(folder.path().join("node.pem"), certified.cert.pem()).unwrap();
    std::fs::write(folder.path().join("node.key"), certified.signing_key.serialize_pem()).unwrap();
    folder
}

pub(super) fn parse(text: &str, certs: &Path, variables: &[(&str, &str)]) -> Result<NodeConfig, ConfigProblems> {
    let text = text.replace("CERTS", &certs.display().to_string());
    NodeConfig::parse(&text, variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

/// Replaces `from` in the valid configuration, and expects exactly these problems.
fn check(certs: &Path, from: &str, to: &str, expected: &[&str]) {
    assert!(VALID.contains(from), "{from:?} is not in the valid configuration");
    let problems = parse(&VALID.replacen(from, to, 1), certs, &[]).expect_err(to).to_string();
    for message in expected {
        assert!(problems.contains(message), "{to:?}: {message:?} is not in\n{problems}");
    }
    assert_eq!(problems.lines().count(), expected.len() + 1, "{to:?}: unexpected number of problems in\n{problems}");
}

#[test]
fn a_minimal_configuration_has_the_documented_defaults() {
    let certs = certificates();
    let config = parse(VALID, certs.path(), &[]).unwrap();
    assert_eq!(config.listed_id(), Some(NodeId(1)));
    assert_eq!(config.public.listen.to_string(), "0.0.0.0:5000");
    assert_eq!(config.peer.listen.to_string(), "0.0.0.0:7000");
    assert_eq!(config.peer.advertise, "10.0.0.1:7000");
    assert_eq!(config.ops_listen.to_string(), "127.0.0.1:9100");
    assert_eq!(config.consensus.profile, TimingProfile::Wan);
    assert!(config.auth.is_explicit() && config.public.tls.is_none());
    assert_eq!(config.public.tls_reload.as_secs(), 10);
    let limits = config.registry.limits;
    assert_eq!((limits.blob_bytes, limits.uploads, limits.downloads), (1 << 40, 256, 1024));
    assert!(limits.ranges == 1024 && config.public.cors_origins.is_empty());
    assert_eq!((limits.idle_timeout_ms, limits.queued_requests, config.leave.as_secs()), (620_000, 1024, 7));
    assert!(config.public.trusted_proxies.is_empty());
}

#[test]
fn a_health_check_needs_only_the_address_of_the_ops_port() {
    let address = |text: &str| NodeConfig::parse_ops_address(text, []).map(|address| address.to_string());
    let text = "[node]\ntypo = 1\n[peer]\nkey = \"/nonexistent\"\n[ops]\nlisten = \"0.0.0.0:9101\"\n";
    assert_eq!(address(text).as_deref(), Ok("0.0.0.0:9101"));
    assert_eq!(address("").as_deref(), Ok("127.0.0.1:9100"));
    assert!(address("[ops]\nlisten = \"here\"").is_err() && address("[ops").is_err());
}

#[test]
fn without_a_member_list_a_node_needs_its_own_address() {
    let certs = certificates();
    let (before, rest) = VALID.split_once("members = [").unwrap();
    let without_list = format!("{before}{}", rest.split_once("\n]\n").unwrap().1);
    let problems = parse(&without_list, certs.path(), &[]).unwrap_err().to_string();
    assert!(problems.contains("peer.advertise: is missing; it must be the address of this node"), "{problems}");
    assert_eq!(problems.lines().count(), 2, "{problems}");
    let address = [("PORTOLAN_PEER_ADVERTISE", "node-a.example.org:7000")];
    let config = parse(&without_list, certs.path(), &address).unwrap();
    assert_eq!((config.listed_id(), config.peer.advertise.as_str()), (None, "node-a.example.org:7000"));
    let empty_list = without_list.replace("[cluster]", "[cluster]\nmembers = []");
    let problems = parse(&empty_list, certs.path(), &address).unwrap_err().to_string();
    assert!(problems.contains("cluster.members = []: must list at least one node"), "{problems}");
}

#[test]
fn a_node_waits_for_others_before_it_stops_only_if_configured() {
    let certs = certificates();
    let wait = |variables: &[(&str, &str)]| parse(VALID, certs.path(), variables).unwrap().maintenance_wait.as_secs();
    assert_eq!(wait(&[]), 0, "service managers kill nodes that take longer to stop than before");
    assert_eq!(wait(&[("PORTOLAN_LIMITS_MAINTENANCE_WAIT_MS", "9min")]), 540);
}

#[test]
fn the_external_address_is_a_url_without_a_path() {
    let certs = certificates();
    for (url, is_valid) in [
        ("https://a.example:8443", true),
        ("https://a.example/", true),
        ("a.example", false),
        ("https://a.example/v2", false),
    ] {
        assert_eq!(parse(VALID, certs.path(), &[("PORTOLAN_PUBLIC_EXTERNAL_URL", url)]).is_ok(), is_valid, "{url}");
    }
}

#[test]
fn an_allowed_receiver_of_webhooks_is_one_host_with_its_port() {
    let certs = certificates();
    let set = |entry: &str| parse(&format!("{VALID}\n[webhooks]\nallow_hosts = [{entry:?}]\n"), certs.path(), &[]);
    for valid in ["ci.corp.example:443", "10.0.0.7:8443", "[fd00::7]:443"] {
        set(valid).unwrap();
    }
    for invalid in ["ci.corp.example", "https://ci.corp.example:443", "*.corp.example:443", "10.0.0.0/8:443", ""] {
        let problems = set(invalid).unwrap_err().to_string();
        assert!(problems.contains("must be one host with its port"), "{invalid}: {problems}");
    }
}

#[test]
fn trusted_proxies_are_networks_and_addresses() {
    let certs = certificates();
    let set = |value: &str| {
        let text = VALID.replace("plain_http = true", &format!("plain_http = true\ntrusted_proxies = {value}"));
        parse(&text, certs.path(), &[("PORTOLAN_LIMITS_LEAVE_MS", "0")])
    };
    let config = set(r#"["10.0.0.0/8", "::1"]"#).unwrap();
    assert_eq!((config.public.trusted_proxies.len(), config.leave.as_millis()), (2, 0));
    for invalid in [r#"["10.0.0.0/99"]"#, r#""10.0.0.0/8""#, "[7]"] {
        let problems = set(invalid).unwrap_err().to_string();
        assert!(
            problems.contains("public.trusted_proxies = ") && problems.contains("a list of networks"),
            "{problems}"
        );
    }
}

#[test]
fn client_limits_tls_and_cors_are_configurable() {
    let certs = certificates();
    let text = VALID.replace("[auth]", "[limits]\nblob_bytes = 1000\nuploads = 3\ndownloads = 4\nranges = 5\n[auth]");
    let text = text.replace("plain_http = true", "tls_cert = \"CERTS/node.pem\"\ntls_key = \"CERTS/node.key\"");
    let variables = [
        ("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "250"),
        ("PORTOLAN_PUBLIC_CORS_ORIGINS", "[\"https://ui.example.org\", \"http://localhost:8080\"]"),
    ];
    let config = parse(&text, certs.path(), &variables).unwrap();
    let limits = config.registry.limits;
    assert_eq!((limits.blob_bytes, limits.uploads, limits.downloads), (1000, 3, 4));
    assert_eq!(limits.ranges, 5);
    assert_eq!(config.public.cors_origins, ["https://ui.example.org", "http://localhost:8080"]);
    assert!(config.public.tls.is_some());
    assert_eq!(config.public.tls_reload.as_millis(), 250);
}

#[test]
fn without_auth_mode_the_node_listens_only_on_loopback() {
    let certs = certificates();
    let closed = VALID.replace("[auth]\nmode = \"open\"", "");
    let config = parse(&closed, certs.path(), &[]).unwrap();
    assert_eq!(config.public.listen.to_string(), "127.0.0.1:5000");
    let anywhere = closed.replace("plain_http = true", "plain_http = true\nlisten = \"0.0.0.0:5000\"");
    let problems = parse(&anywhere, certs.path(), &[]).unwrap_err().to_string();
    assert!(problems.contains("public.listen = \"0.0.0.0:5000\": must be a loopback address"), "{problems}");
}

#[test]
fn a_node_listens_everywhere_with_any_auth_mode() {
    let certs = certificates();
    for (auth, mode, listen, token_ms) in [
        ("", None, "127.0.0.1:5000", 3_600_000),
        ("[auth]\nmode = \"open\"", Some(AuthMode::Open), "0.0.0.0:5000", 3_600_000),
        ("[auth]\nmode = \"enforce\"\ntoken_ms = \"5m\"", Some(AuthMode::Enforce), "0.0.0.0:5000", 300_000),
    ] {
        let config = parse(&VALID.replace("[auth]\nmode = \"open\"", auth), certs.path(), &[]).unwrap();
        let found = (config.auth.mode, config.public.listen.to_string(), config.auth.token_ms);
        assert_eq!(found, (mode, listen.to_owned(), token_ms), "{auth}");
    }
}

#[test]
fn settings_of_access_and_of_the_audit_log_are_validated() {
    let certs = certificates();
    let tls = "tls_cert = \"CERTS/node.pem\"\ntls_key = \"CERTS/node.key\"\nclient_ca = \"CERTS/ca.pem\"";
    let audit = "[audit]\nsyslog = \"siem:6514\"\notlp = \"https://collector:4318/v1/logs\"\npulls_percent = 0\n[auth]";
    let text = VALID.replace("plain_http = true", tls).replace("[auth]", audit);
    let config = parse(&text, certs.path(), &[("PORTOLAN_LIMITS_PRINCIPAL_BYTES", "4MiB")]).unwrap();
    assert!(config.public.client_ca.is_some() && config.registry.audit.syslog.is_some());
    assert_eq!((config.registry.audit.pulls_percent, config.registry.limits.principal_bytes), (0, 4 << 20));
    let table: &[(&str, &str, &[&str])] = &[
        (
            "mode = \"open\"",
            "mode = \"open\"\ntoken_ms = 1000",
            &["auth.token_ms = 1000: must be from 60000 to 86400000"],
        ),
        ("plain_http = true", "plain_http = true\nclient_ca = \"CERTS/ca.pem\"", &["requires public.tls_cert"]),
        ("[auth]", "[audit]\npulls_percent = 101\n[auth]", &["audit.pulls_percent = 101: must be from 0 to 100"]),
        (
            "[auth]",
            "[audit]\npulls_percent = 300\n[auth]",
            &["audit.pulls_percent = 300: must be a whole number from 0"],
        ),
        ("[auth]", "[audit]\nsyslog = \"siem\"\n[auth]", &["audit.syslog = \"siem\": must be a host and a port"]),
        ("[auth]", "[audit]\notlp = \"collector:4318\"\n[auth]", &["audit.otlp = \"collector:4318\": must be a URL"]),
        ("[auth]", "[audit]\nkey = \"CERTS/node.key\"\n[auth]", &["requires audit.cert"]),
        ("[auth]", "[audit]\nca = \"CERTS/node.key\"\n[auth]", &["audit.ca = "]),
    ];
    for (from, to, expected) in table {
        check(certs.path(), from, to, expected);
    }
}

#[test]
fn each_problem_names_the_line_the_value_and_valid_values() {
    let certs = certificates();
    let table: &[(&str, &str, &[&str])] = &[
        (
            "name = \"a\"",
            "nmae = \"a\"",
            &["line 3: node.nmae = \"a\": unknown key; did you mean name?", "node.name: is missing"],
        ),
        (
            "[public]",
            "[publik]",
            &["line 13: [publik]: unknown table; did you mean public?", "public.plain_http: must be true"],
        ),
        (
            "[node]",
            "colour = 3\n[node]",
            &["line 2: colour: stands outside of any table; the tables are node, cluster"],
        ),
        ("[public]", "[colours]\n[public]", &["line 13: [colours]: unknown table; known are node, cluster, public"]),
        (
            "name = \"a\"",
            "name = \"A b\"",
            &[
                "line 3: node.name = \"A b\": must be 1 to 63 lower-case",
                "node.name = \"A b\": is not in cluster.members",
            ],
        ),
        ("name = \"a\"", "name = \"c\"", &["line 3: node.name = \"c\": is not in cluster.members"]),
        ("name = \"a\"", "name = 7", &["line 3: node.name = 7: must be a string"]),
        (
            "region = \"eu-west\"\n",
            "region = \"mars\"\n",
            &["line 4: node.region = \"mars\": differs from cluster.members, which says eu-west"],
        ),
        (
            "region = \"eu-west\"\n",
            "region = \"eu-west\"\nrole = \"king\"\n",
            &["line 5: node.role = \"king\": must be \"full\", \"witness\" or \"edge\""],
        ),
        ("data_dir = \"/var/lib/portolan\"", "", &["node.data_dir: is missing"]),
        (
            "[cluster]",
            "[cluster]\nprofile = \"moon\"",
            &["line 8: cluster.profile = \"moon\": must be \"lan\", \"wan\" or \"global\""],
        ),
        ("10.0.0.2:7000", "10.0.0.1:7000", &["line 8: cluster.members[2]: a and b have the same peer address"]),
        ("10.0.0.2:7000", "10.0.0.2", &["the peer address \"10.0.0.2\" of b must be host:port"]),
        ("{ name = \"b\",", "{ name = \"a\",", &["duplicate name a"]),
        (
            "peer = \"10.0.0.2:7000\" }",
            "peers = \"10.0.0.2:7000\" }",
            &[
                "line 8: cluster.members[2] = { name = \"b\", peers = \"10.0.0.2:7000\", region = \"us-east\" }: unknown field peers, expected one of",
            ],
        ),
        (
            "ca = \"CERTS/ca.pem\"",
            "ca = \"CERTS/ca.pem\"\nseeds = [\"a:7000\", \"b\", \"0.0.0.0:7000\"]",
            &["line 18: peer.seeds[2]: \"b\" must be the address", "line 18: peer.seeds[3]: \"0.0.0.0:7000\" must be"],
        ),
    ];
    for (from, to, expected) in table {
        check(certs.path(), from, to, expected);
    }
}

#[test]
fn invalid_ports_files_numbers_and_syntax_are_reported() {
    let certs = certificates();
    let table: &[(&str, &str, &[&str])] = &[
        ("plain_http = true", "", &["public.plain_http: must be true (no TLS), or public.tls_cert"]),
        ("plain_http = true", "plain_http = 1", &["line 14: public.plain_http = 1: must be true or false"]),
        (
            "plain_http = true",
            "plain_http = true\nlisten = \"here\"",
            &["line 15: public.listen = \"here\": must be an IP address and a port"],
        ),
        (
            "plain_http = true",
            "plain_http = true\nlisten = \"0.0.0.0:7000\"",
            &["peer.listen: must not take the port of public.listen"],
        ),
        ("plain_http = true", "tls_cert = \"CERTS/node.pem\"", &["line 14: public.tls_cert"]),
        (
            "plain_http = true",
            "plain_http = true\ntls_reload_ms = 0",
            &["line 15: public.tls_reload_ms = 0: must be from 1 to"],
        ),
        (
            "plain_http = true",
            "plain_http = true\ncors_origins = \"https://ui.example.org\"",
            &["line 15: public.cors_origins = \"https://ui.example.org\": must be a list of origins"],
        ),
        (
            "plain_http = true",
            "plain_http = true\ncors_origins = [\"https://a.b\", \"*\", \"https://a.b/\", \"a.b\", \"https://A\", \"http://a:80\"]",
            &[
                "line 15: public.cors_origins[2]: \"*\" must be an origin",
                "line 15: public.cors_origins[3]: \"https://a.b/\" must be",
                "line 15: public.cors_origins[4]: \"a.b\" must be",
                "line 15: public.cors_origins[5]: \"https://A\" must be",
                "line 15: public.cors_origins[6]: \"http://a:80\" must be",
            ],
        ),
        ("CERTS/ca.pem", "CERTS/none.pem", &["peer.ca = "]),
        ("CERTS/ca.pem", "CERTS/node.key", &["the file contains no certificate"]),
        ("key = \"CERTS/node.key\"", "key = \"CERTS/ca.pem\"", &["line 19: peer.key = "]),
        ("key = \"CERTS/node.key\"", "", &["peer.key: is missing"]),
    ];
    for (from, to, expected) in table {
        check(certs.path(), from, to, expected);
    }
}

#[test]
fn invalid_modes_limits_and_tables_are_reported() {
    let certs = certificates();
    let table: &[(&str, &str, &[&str])] = &[
        ("mode = \"open\"", "mode = \"closed\"", &["auth.mode = \"closed\": must be \"open\" or \"enforce\""]),
        ("[auth]", "[storage]\nreserve_bytes = -1\n[auth]", &["line 22: storage.reserve_bytes = -1: must be"]),
        ("[auth]", "[uploads]\nsession_ttl_ms = 0\n[auth]", &["uploads.session_ttl_ms = 0: must be from 1 to"]),
        ("[auth]", "[reads]\ncache_bytes = -1\n[auth]", &["reads.cache_bytes = -1: must be a size"]),
        ("[auth]", "[limits]\nuploads = 0\n[auth]", &["limits.uploads = 0: must be from 1 to"]),
        ("[auth]", "[limits]\ndownload = 7\n[auth]", &["unknown key; did you mean downloads?"]),
        (
            "[auth]",
            "[limits]\nblob_bytes = 2000000000000000\n[auth]",
            &["limits.blob_bytes = 2000000000000000: must be from 1 to"],
        ),
        (
            "[auth]",
            "[uploads]\nsession_ttl_ms = \"soon\"\n[auth]",
            &["uploads.session_ttl_ms = \"soon\": must be a time such as \"20s\""],
        ),
        (
            "[auth]",
            "[routing]\nmode = \"redirect\"\n[auth]",
            &["routing.mode = \"redirect\": unknown key; this table has no keys yet"],
        ),
        ("[auth]", "[limits]\nshutdown = 3\n[auth]", &["limits.shutdown = 3: unknown key; did you mean shutdown_ms?"]),
        ("[auth]", "[auth", &["line 21: TOML: "]),
    ];
    for (from, to, expected) in table {
        check(certs.path(), from, to, expected);
    }
}

#[test]
fn all_problems_are_reported_in_the_order_of_the_file() {
    let certs = certificates();
    let text = VALID.replace("name = \"a\"\n", "name = 7\n").replace("mode = \"open\"", "mod = \"open\"");
    let problems = parse(&text, certs.path(), &[("PORTOLAN_OPS_LISTEN", "nowhere")]).unwrap_err();
    let keys: Vec<&str> = problems.0.iter().map(|problem| problem.key.as_str()).collect();
    assert_eq!(keys, ["node.name", "auth.mod", "ops.listen"]);
}

#[test]
fn variables_override_the_file_and_are_validated_like_it() {
    let certs = certificates();
    let overrides = [
        ("PORTOLAN_OPS_LISTEN", "127.0.0.1:9999"),
        ("PORTOLAN_NODE_ZONE", "1"),
        ("PORTOLAN_LIMITS_SHUTDOWN_MS", "1500"),
        ("PORTOLAN_PUBLIC_PLAIN_HTTP", "true"),
        ("PORTOLAN_SERVER", "127.0.0.1:5003"),
        // Kubernetes sets these for a Service `portolan-peer` in the same namespace.
        ("PORTOLAN_PEER_SERVICE_HOST", "10.0.0.1"),
        ("PORTOLAN_PEER_SERVICE_PORT_GRPC", "7000"),
        ("PORTOLAN_PEER_PORT", "tcp://10.0.0.1:7000"),
        ("PORTOLAN_PEER_PORT_7000_TCP_ADDR", "10.0.0.1"),
        ("PATH", "/bin"),
    ];
    let config = parse(VALID, certs.path(), &overrides).unwrap();
    assert_eq!(config.ops_listen.port(), 9999);
    assert_eq!(config.node.zone, "1");
    assert_eq!(config.shutdown.as_millis(), 1500);
    for (name, value, expected) in [
        ("PORTOLAN_OPS_LISTEN", "x", "PORTOLAN_OPS_LISTEN: ops.listen = \"x\": must be an IP address"),
        ("PORTOLAN_OPS_LISTNE", "x", "did you mean listen?"),
        ("PORTOLAN_STORGE_RESERVE_BYTES", "1", "did you mean PORTOLAN_STORAGE_RESERVE_BYTES?"),
    ] {
        let problems = parse(VALID, certs.path(), &[(name, value)]).unwrap_err().to_string();
        assert!(problems.contains(expected), "{name}: {problems}");
    }
}

#[test]
fn durations_and_sizes_accept_units_in_files_and_variables() {
    let certs = certificates();
    let text = VALID.replace("[auth]", "[uploads]\nsession_ttl_ms = \"2 h\"\nreplay_bytes = \"4MiB\"\n[auth]");
    let config = parse(&text, certs.path(), &[("PORTOLAN_LIMITS_SHUTDOWN_MS", "20s")]).unwrap();
    let uploads = &config.registry.uploads;
    assert_eq!((uploads.session_ttl_ms, uploads.replay_bytes), (7_200_000, 4 << 20));
    assert_eq!(config.shutdown.as_secs(), 20);
    check(
        certs.path(),
        "[auth]",
        "[deletes]\ngrace_ms = \"900d\"\n[auth]",
        &["deletes.grace_ms = \"900d\": must be from 0"],
    );
}

#[test]
fn addresses_in_the_format_of_other_programs_get_a_correction() {
    let certs = certificates();
    for (listen, correction) in [
        ("\":5000\"", "write \"0.0.0.0:5000\""),
        ("\"localhost:5000\"", "write \"127.0.0.1:5000\""),
        ("5000", "write \"0.0.0.0:5000\""),
    ] {
        check(certs.path(), "plain_http = true", &format!("plain_http = true\nlisten = {listen}"), &[correction]);
    }
    let message = "the peer address \"0.0.0.0:7000\" of b cannot be reached by other nodes";
    check(certs.path(), "10.0.0.2:7000", "0.0.0.0:7000", &[message]);
    // A node does not call itself, so this is only a warning.
    let warnings = parse(&VALID.replace("10.0.0.1:7000", "0.0.0.0:7000"), certs.path(), &[]).unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("the peer address of this node")), "{warnings:?}");
    check(
        certs.path(),
        "/var/lib/portolan",
        "~/portolan",
        &["node.data_dir = \"~/portolan\": must be an absolute path"],
    );
}

#[test]
fn unsupported_key_formats_are_identified() {
    let certs = certificates();
    let pem = std::fs::read(certs.path().join("node.key")).unwrap();
    let utf16 = String::from_utf8_lossy(&pem).encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for (bytes, message) in [
        (encrypted.as_bytes().to_vec(), "the key has a passphrase"),
        (vec![0x30, 0x82, 1, 0], "it is DER"),
        ([&[0xff, 0xfe], &utf16[..]].concat(), "save it as UTF-8"),
        (pem[..pem.len() / 2].to_vec(), "line 1"),
    ] {
        std::fs::write(certs.path().join("other.key"), bytes).unwrap();
        check(certs.path(), "CERTS/node.key", "CERTS/other.key", &[message]);
    }
}

#[test]
fn settings_without_effect_and_world_readable_keys_cause_warnings() {
    let certs = certificates();
    let key = certs.path().join("node.key");
    let client = [("PORTOLAN_SERVER", "a:1"), ("PORTOLAN_USER", "ci"), ("PORTOLAN_PASSWORD", "x")];
    let variables = [&client[..], &[("PORTOLAN_LISTEN", "0.0.0.0:5000"), ("portolan_node_zone", "1")]].concat();
    for (mode, message) in
        [(0o600, None), (0o640, None), (0o644, Some("peer.key: every user of this machine can read"))]
    {
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(mode)).unwrap();
        let warnings = parse(VALID, certs.path(), &variables).unwrap().warnings;
        assert_eq!(warnings.len(), 2 + usize::from(message.is_some()), "{mode:o}: {warnings:?}");
        assert!(message.is_none_or(|message| warnings[0].starts_with(message)), "{mode:o}: {warnings:?}");
        assert!(warnings.iter().any(|warning| warning.contains("PORTOLAN_LISTEN has no effect")), "{warnings:?}");
    }
}
