//! Join tokens in requests and responses.

use portolan_meta::row::NodeRole;
use portolan_registry_base::error::TokenRequestError;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of nodes that one token admits.
const MAX_USES: u32 = 1_000;
/// Shortest lifetime of a token, in milliseconds.
const MIN_TTL_MS: u64 = 1_000;
/// Longest lifetime of a token, in milliseconds: 30 days.
const MAX_TTL_MS: u64 = 2_592_000_000;
/// Lifetime of a token without another one in the request, in milliseconds: one hour.
const DEFAULT_TTL_MS: u64 = 3_600_000;
/// Longest name of a region or a node.
const MAX_NAME: usize = 63;

/// The join tokens of the cluster that have not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tokens")]
pub struct TokensReport {
    /// The tokens, ordered by id.
    pub tokens: Vec<TokenReport>,
}

/// A join token, which admits new nodes to the cluster. Its secret is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Token")]
pub struct TokenReport {
    /// Id of the token, with which its text begins after `ptl1.`.
    pub id: String,
    /// Region of the nodes; `null` permits any.
    pub region: Option<String>,
    /// Role of the nodes. `full`: they store blobs. `witness`: they vote and store only metadata. `edge`: they cache
    /// blobs.
    pub role: OpenEnum<NodeRole>,
    /// Pattern for the names of the nodes, in which `*` stands for any text; `null` permits any name.
    pub names: Option<String>,
    /// Name of the member that the new node replaces.
    pub replaces: Option<String>,
    /// Whether the replaced member may still answer.
    pub live: bool,
    /// Number of nodes that the token can still admit.
    pub uses_left: u32,
    /// Identity that created the token.
    pub created_by: String,
    /// Time of the creation by the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// End of the token, in the same format.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: String,
}

/// A new join token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewToken")]
pub struct CreatedToken {
    /// The text for `portolan cluster join`. It contains the secret, which no later response has.
    pub join_token: String,
    /// The options with which the new node serves clients like this one, as words of a shell.
    #[serde(default)]
    pub join_options: String,
    /// The token.
    pub token: TokenReport,
}

/// Hides the secret.
impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken").field("token", &self.token).finish_non_exhaustive()
    }
}

/// A request for a join token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "region": "us-east", "ttl_ms": 3600000 }))]
pub struct TokenRequest {
    /// Region of the nodes, which may be a new one. Absent or `null`: that of the replaced member, else any.
    #[serde(default)]
    #[schemars(extend("pattern" = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub region: Option<String>,
    /// Role of the nodes. Absent or `null`: that of the replaced member, else `full`.
    #[serde(default)]
    #[schemars(with = "Option<OpenEnum<NodeRole>>")]
    pub role: Option<NodeRole>,
    /// Pattern for the names of the nodes, in which `*` stands for any text. Absent or `null`: the name of the replaced
    /// member, else any name.
    #[serde(default)]
    #[schemars(extend("pattern" = "^[a-z0-9*-]{1,63}$"))]
    pub names: Option<String>,
    /// Number of nodes that the token admits. More than one requires `region` or `names`. Absent or `null`: one.
    #[serde(default)]
    #[schemars(range(min = 1, max = MAX_USES))]
    pub uses: Option<u32>,
    /// Lifetime of the token in milliseconds. Absent or `null`: one hour.
    #[serde(default)]
    #[schemars(range(min = MIN_TTL_MS, max = MAX_TTL_MS))]
    pub ttl_ms: Option<u64>,
    /// Name of a member that the new node replaces. It is written off when the new node joins.
    #[serde(default)]
    pub replaces: Option<String>,
    /// Whether the replaced member may still answer. It then leaves the cluster when the new node is up.
    #[serde(default)]
    pub live: bool,
}

impl TokenRequest {
    /// Checks the values that no cluster accepts.
    pub(super) fn check(&self) -> Result<(), TokenRequestError> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_short = |text: &str| (1..=MAX_NAME).contains(&text.len());
        let is_name =
            |text: &str| is_short(text) && !text.starts_with('-') && !text.ends_with('-') && text.bytes().all(is_plain);
        let is_pattern = |text: &str| is_short(text) && text.bytes().all(|byte| byte == b'*' || is_plain(byte));
        if let Some(region) = self.region.as_deref().filter(|region| !is_name(region)) {
            let expected = "1 to 63 lower-case letters, digits and hyphens, with no hyphen at either end";
            return Err(TokenRequestError::Invalid { key: "region", value: region.to_owned(), expected });
        }
        if let Some(names) = self.names.as_deref().filter(|names| !is_pattern(names)) {
            let expected = "a name such as us-east-1, in which * stands for any text";
            return Err(TokenRequestError::Invalid { key: "names", value: names.to_owned(), expected });
        }
        if let Some(uses) = self.uses.filter(|uses| !(1..=MAX_USES).contains(uses)) {
            return Err(TokenRequestError::Invalid { key: "uses", value: uses.to_string(), expected: "1 to 1000" });
        }
        if let Some(ttl_ms) = self.ttl_ms.filter(|ttl_ms| !(MIN_TTL_MS..=MAX_TTL_MS).contains(ttl_ms)) {
            let expected = "1000 to 2592000000, which are 30 days";
            return Err(TokenRequestError::Invalid { key: "ttl_ms", value: ttl_ms.to_string(), expected });
        }
        let permits_any_name = self.names.as_deref().is_none_or(|names| names.bytes().all(|byte| byte == b'*'));
        // A replacement is in the region of the replaced member, unless the request names another one.
        if self.uses() > 1 && self.region.is_none() && self.replaces.is_none() && permits_any_name {
            return Err(TokenRequestError::Unrestricted);
        }
        Ok(())
    }

    /// Number of nodes that the token admits.
    pub(super) fn uses(&self) -> u32 {
        self.uses.unwrap_or(1)
    }

    /// Lifetime of the token in milliseconds.
    pub(super) fn ttl_ms(&self) -> u64 {
        self.ttl_ms.unwrap_or(DEFAULT_TTL_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::TokenRequest;

    #[test]
    fn invalid_values_are_refused_with_their_key() {
        let text = |value: &str| Some(value.to_owned());
        let none = TokenRequest::default;
        for (request, key) in [
            (none(), None),
            (TokenRequest { region: text("us-east"), names: text("us-*"), uses: Some(1_000), ..none() }, None),
            (TokenRequest { region: text("us east"), ..none() }, Some("region")),
            (TokenRequest { region: text("-us"), ..none() }, Some("region")),
            (TokenRequest { region: text(""), ..none() }, Some("region")),
            (TokenRequest { names: text("us?"), ..none() }, Some("names")),
            (TokenRequest { names: text(&"a".repeat(64)), ..none() }, Some("names")),
            (TokenRequest { uses: Some(0), ..none() }, Some("uses")),
            (TokenRequest { uses: Some(2), ..none() }, Some("a token for several nodes")),
            (TokenRequest { uses: Some(2), names: text("**"), ..none() }, Some("a token for several nodes")),
            (TokenRequest { uses: Some(2), names: text("*-1"), ..none() }, None),
            (TokenRequest { uses: Some(2), replaces: text("us-1"), ..none() }, None),
            (TokenRequest { ttl_ms: Some(999), ..none() }, Some("ttl_ms")),
            (TokenRequest { ttl_ms: Some(2_592_000_001), ..none() }, Some("ttl_ms")),
        ] {
            let error = request.check().err().map(|error| error.to_string());
            assert_eq!(error.is_some(), key.is_some(), "{request:?}: {error:?}");
            assert!(error.unwrap_or_default().starts_with(key.unwrap_or_default()), "{request:?}");
        }
    }
}
