//! The parameters and the body of a change as the audit log records them: without secrets, and limited in size.

use super::route::AdminRoute;
use crate::protocol::query::Query;
use http::Uri;
use portolan_oci::Digest;
use portolan_registry::AuditValues;
use serde_json::{Value, json};

/// Fields of which the log only says whether they are empty. A test demands a decision about each new field.
const SECRETS: [&str; 8] =
    ["bind_password", "client_secret", "credentials", "device_code", "headers", "password", "password_hash", "secrets"];
/// Fields with the content of a file, which may have a private key by mistake. The log has their digest.
const FILES: [&str; 6] = ["ca", "certificates", "key", "keys", "timestamp_ca", "trusted_root"];
/// Fields with a URL, whose login and query may be secrets.
const URLS: [&str; 5] = ["endpoint", "issuer", "registry", "target", "url"];

/// rsyslog cuts a line at 8 KiB by default.
const MAX_BYTES: usize = 6_000;
const MAX_TEXT_BYTES: usize = 1_100;

/// Returns the declared parameters and the fields of the body, except for those that are `null`.
pub(crate) fn audit_values(route: &AdminRoute, query: &Query, body: &Value) -> AuditValues {
    let mut given = body.as_object().cloned().unwrap_or_default();
    given.extend(route.parameters.iter().filter_map(|one| Some((one.name.to_owned(), json!(query.get(one.name)?)))));

    let mut redaction = Redaction { hides_paths: route.is_secret, items: MAX_BYTES };
    loop {
        let values = redaction.fields(&given);
        let bytes = json!(values).to_string().len();
        if bytes <= MAX_BYTES {
            return values;
        }
        if redaction.items == 0 {
            return values
                .into_iter()
                .map(|(name, value)| (name, json!(cut(&value.to_string(), MAX_TEXT_BYTES / 4))))
                .collect();
        }
        redaction.items /= 2;
    }
}

struct Redaction {
    /// The path of the URL of a webhook is often its only secret.
    hides_paths: bool,
    /// Number of items of each list that are kept.
    items: usize,
}

impl Redaction {
    fn fields(&self, fields: &AuditValues) -> AuditValues {
        let present = fields.iter().filter(|(_, value)| !value.is_null());
        present.map(|(name, value)| (name.clone(), self.value(name, value))).collect()
    }

    fn value(&self, field: &str, value: &Value) -> Value {
        match value {
            Value::Object(fields) => Value::Object(self.fields(fields)),
            Value::Array(items) => {
                let omitted = items.len().saturating_sub(self.items);
                let kept = items.iter().take(self.items).map(|item| self.value(field, item));
                kept.chain((omitted > 0).then(|| json!(format!("({omitted} more)")))).collect()
            }
            Value::String(text) if !text.is_empty() => json!(cut(&self.text(field, text), MAX_TEXT_BYTES)),
            other => other.clone(),
        }
    }

    fn text(&self, field: &str, text: &str) -> String {
        if SECRETS.contains(&field) {
            "(secret)".to_owned()
        } else if FILES.contains(&field) {
            Digest::sha256_of(text.as_bytes()).to_string()
        } else if URLS.contains(&field) {
            self.public_part(text).unwrap_or_else(|| "(secret)".to_owned())
        } else {
            text.to_owned()
        }
    }

    fn public_part(&self, url: &str) -> Option<String> {
        if url.contains('@') {
            return None;
        }
        if !self.hides_paths {
            return url.split(['?', '#']).next().map(str::to_owned);
        }
        let url: Uri = url.parse().ok()?;
        let scheme = url.scheme_str().map(|scheme| format!("{scheme}://")).unwrap_or_default();
        Some(format!("{scheme}{}", url.authority()?))
    }
}

fn cut(text: &str, bytes: usize) -> String {
    match text.char_indices().find(|(at, _)| *at >= bytes) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{FILES, MAX_BYTES, Query, SECRETS, URLS, Value, audit_values, json};
    use crate::endpoints::principals::CHANGE_GROUP;
    use std::collections::BTreeSet;

    /// The fields of requests that the log records as they are.
    const PUBLIC: &str = "\
        abandon abandoned accept_loss accept_older ack add_members after allow_hosts audience aws_profiles base \
        bind_dn blob_checks bounded_ms bucket_region busy by_rule bytes_per_second caches certificate check_ms \
        claims class client_id cluster copies count credential_helper cut_off_limit_ms database delta_saved_bytes \
        deny destination done dry_run enabled ends_at error every_ms exclude filter finished follow follower \
        following_ms for_ms format from grace_ms group groups groups_claim home identities identity if_match \
        ignore_never_outside images immutable include_unfixed java_database keep_ms kept_layers kind label lacking \
        lag_ms ldap limits live machine_credentials max_database_age_ms migrate min_age_ms mirror_host mirror_of mode \
        name name_attribute names networks never_outside no_attachments node oidc on only overlap_ms override \
        overwrite partial partition platforms predicate_type preferred_regions prefix principal provider pulled \
        quota_bytes reason records redirect region regions rehearse remove_members replaces report required_claims \
        requirements restore_ms retention role scopes secret severity signers source sse sse_kms_key subjects \
        tag_reads tags take_over to ttl_ms users uses version via virtual_hosted wait within_ms without_platform";

    fn collect_fields<'a>(api: &'a Value, schema: &'a Value, found: &mut BTreeSet<&'a str>) {
        found.extend(schema["properties"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()));
        let target = schema["$ref"].as_str().and_then(|target| api.pointer(&target[1..]));
        let fields = schema.as_object().into_iter().flatten().map(|(_, value)| value);
        for inner in fields.chain(schema.as_array().into_iter().flatten()).chain(target) {
            collect_fields(api, inner, found);
        }
    }

    #[test]
    fn each_field_of_a_request_is_known_to_be_public_or_is_redacted() {
        let api: Value = serde_json::from_str(include_str!("../../openapi.json")).unwrap();
        let mut found = BTreeSet::new();
        for operation in api["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values())
        {
            collect_fields(&api, &operation["requestBody"], &mut found);
        }

        let known: BTreeSet<&str> = PUBLIC.split(' ').chain(SECRETS).chain(FILES).chain(URLS).collect();
        assert_eq!(Vec::from_iter(found.symmetric_difference(&known)), [&""; 0]);
    }

    #[test]
    fn a_long_list_is_cut_and_displaces_no_other_field() {
        let body = json!({ "add_members": vec!["ä".repeat(30); 10_000], "enabled": true, "remove_members": ["ben"] });
        let values = json!(audit_values(&CHANGE_GROUP.route, &Query::default(), &body));
        let text = values.to_string();
        assert!(text.len() <= MAX_BYTES && text.contains(" more)"), "{text}");
        assert_eq!([&values["enabled"], &values["remove_members"]], [&body["enabled"], &body["remove_members"]]);
    }
}
