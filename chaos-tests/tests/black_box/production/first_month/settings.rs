//! The parts of the settings file of the team.

/// The file of the first day.
pub(super) const BASE: &str = r#"
version = 1
access.mode = "enforce"

[robots.ci]
[robots.deploy]

[prefixes.""]
ack_regions = 2
ack_copies = 1
roles.admin = ["admin"]

[prefixes.team]
regions = ["eu-west", "us-east"]
roles.writer = ["ci"]

[prefixes.prod]
roles.writer = ["ci"]
roles.reader = ["deploy"]
"#;

/// The team appends this before its first release.
pub(super) const RELEASES: &str = r#"
[prefixes."".signers.release]
key = { file = "cosign.pub" }

[prefixes.prod.gate]
signed_by = ["release"]
deny_severity = ["critical"]
max_database_age = "3650d"

[prefixes.prod.webhooks.deploy]
url = { file = "webhook.url" }
secret = { file = "webhook.secret" }
on = ["image.replicated"]
"#;
