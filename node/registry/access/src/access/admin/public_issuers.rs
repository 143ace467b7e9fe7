//! Issuers at which anybody can get an account. Without a required claim, all their accounts could become users.

use portolan_meta::row::OidcRow;

/// The claim that names one account at every issuer.
const SUBJECT: &str = "sub";

/// Host and first path component of each issuer, and the claims that a stranger cannot choose there.
const PUBLIC_ISSUERS: [(&str, &[&str]); 17] = [
    ("accounts.google.com", &["hd", "email"]),
    ("login.microsoftonline.com/common", &["tid", "oid"]),
    ("login.microsoftonline.com/organizations", &["tid", "oid"]),
    ("login.microsoftonline.com/consumers", &["oid"]),
    // The tenant of all personal accounts.
    ("login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad", &["oid"]),
    ("login.live.com", &[]),
    ("gitlab.com", &["groups_direct"]),
    ("codeberg.org", &["groups"]),
    ("slack.com", &["https://slack.com/team_id"]),
    ("login.salesforce.com", &[]),
    ("appleid.apple.com", &[]),
    ("www.facebook.com", &[]),
    ("www.linkedin.com", &[]),
    ("api.login.yahoo.com", &[]),
    ("huggingface.co", &[]),
    ("orcid.org", &[]),
    ("oauth2.sigstore.dev", &["email"]),
];

/// Says what to require if strangers could sign in. Without a client id, an issuer signs in only the jobs that a robot
/// names.
pub(super) fn admits_strangers(row: &OidcRow) -> Option<String> {
    row.client_id.as_ref()?;

    let address = row.issuer.to_lowercase();
    let address = address.split_once("://").map_or(address.as_str(), |(_, rest)| rest);
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let host = host.trim_end_matches(":443").trim_end_matches('.');
    let tenant = format!("{host}/{}", path.split('/').next().unwrap_or_default());
    let (_, claims) = PUBLIC_ISSUERS.iter().find(|(issuer, _)| *issuer == host || *issuer == tenant)?;

    let is_limited = row.required_claims.keys().any(|name| name == SUBJECT || claims.contains(&name.as_str()));
    (!is_limited).then(|| {
        format!(
            "anybody with an account at {} could sign in; admit only your people with --require {}=VALUE",
            row.issuer,
            claims.first().unwrap_or(&SUBJECT)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{OidcRow, admits_strangers};

    #[test]
    fn people_of_a_public_issuer_need_a_claim_that_a_stranger_cannot_have() {
        for (issuer, has_client, claim, advice) in [
            ("https://accounts.google.com", true, "", Some("hd=")),
            ("https://Accounts.Google.com.:443/", true, "", Some("hd=")),
            ("https://accounts.google.com", true, "email_verified", Some("hd=")),
            ("https://accounts.google.com", true, "hd", None),
            ("https://accounts.google.com", true, "sub", None),
            ("https://accounts.google.com", false, "", None),
            ("https://login.microsoftonline.com/common/v2.0", true, "", Some("tid=")),
            ("https://login.microsoftonline.com/consumers/v2.0", true, "tid", Some("oid=")),
            ("https://login.microsoftonline.com/0a1b2c3d-0000-0000-0000-000000000000/v2.0", true, "", None),
            ("https://gitlab.com", true, "", Some("groups_direct=")),
            ("https://gitlab.com.example.org", true, "", None),
            ("https://appleid.apple.com", true, "", Some("sub=")),
        ] {
            let claims = claim.split_whitespace().map(|name| (name.to_owned(), "value".to_owned()));
            let row = OidcRow {
                issuer: issuer.to_owned(),
                client_id: has_client.then(|| "registry".to_owned()),
                client_secret: None,
                audience: "portolan".to_owned(),
                groups_claim: None,
                required_claims: claims.collect(),
                keys: None,
                are_keys_pinned: false,
                ca: None,
            };

            let refusal = admits_strangers(&row);

            assert_eq!(refusal.is_some(), advice.is_some(), "{issuer} {claim}");
            assert!(refusal.unwrap_or_default().contains(advice.unwrap_or_default()), "{issuer} {claim}");
        }
    }
}
