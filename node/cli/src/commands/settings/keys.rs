//! The keys of each kind of entry. Each is named after the option that sets it.

use super::entry::{SettingEntry, SettingKind};
use super::spellings::{self, SpelledText, address, certificates, compared_attribute, duration, globs, item, line};
use crate::cli::{principal, principal_or_everybody};
use KeyForm::{Choice, Content, Flag, Number, Regions, Rules, Secret, SecretUrl, Set, Text};
use portolan_registry::protections::{ProtectedKey, keys as rules};
use serde_json::{Value, json};

#[derive(Clone, Copy)]
pub(super) enum KeyForm {
    Flag,
    Number,
    Choice(&'static [&'static str]),
    Text(fn(&str) -> SpelledText),
    /// A list whose order means nothing.
    Set(fn(&str) -> SpelledText),
    /// `"all"`, or a list.
    Regions,
    /// A list that may be empty.
    Rules,
    /// The text of a file, or a reference to it.
    Content(fn(&str) -> SpelledText),
    /// Only a reference.
    Secret,
    /// A text or a reference, which no output shows.
    SecretUrl,
}

pub(super) struct SettingKey {
    pub(super) name: &'static str,
    pub(super) form: KeyForm,
    pub(super) help: &'static str,
    pub(super) default: &'static str,
    pub(super) needed: &'static [&'static str],
    pub(super) excluded: &'static [&'static str],
}

const fn key(name: &'static str, form: KeyForm, help: &'static str) -> SettingKey {
    SettingKey { name, form, help, default: "", needed: &[], excluded: &[] }
}

const ACCESS: &[SettingKey] = &[
    key("mode", Choice(&["open", "rehearse", "enforce"]), "Whether requests need a role"),
    key("cut_off_limit", Text(spellings::duration_or_none), "How long logins work without a leader").or("none"),
];

const PROVIDER: &[SettingKey] = &[
    key("oidc", Text(address), "URL of an OpenID Connect issuer").excludes(&["ldap"]),
    key("client_id", Text(line), "Id of this cluster at the issuer").needs(&["oidc"]),
    key("client_secret", Secret, "Secret of this cluster at the issuer").needs(&["client_id"]),
    key("audience", Text(line), "Audience in the identity tokens of jobs").needs(&["oidc"]).or("portolan"),
    key("groups_claim", Text(line), "Claim with the groups of a person").needs(&["oidc"]),
    key("require", Set(spellings::claim), "Claims that a person must have, as CLAIM=VALUE").needs(&["oidc"]),
    key("keys", Content(spellings::json), "Keys of the issuer (JWKS)").needs(&["oidc"]),
    key("ldap", Text(address), "URL of an LDAP directory").needs(&["users"]),
    key("users", Text(line), "Entry below which the people are").needs(&["ldap"]),
    key("users_filter", Text(line), "Filter that finds a person").needs(&["ldap"]).or("(uid={name})"),
    key("name_attribute", Text(line), "Attribute with the name of a person").needs(&["ldap"]),
    key("groups", Text(line), "Entry below which the groups are").needs(&["ldap"]),
    key("groups_filter", Text(line), "Filter that finds the groups of a person").needs(&["groups"]).or("(member={dn})"),
    key("bind_dn", Text(line), "Entry with which the nodes search").needs(&["ldap", "bind_password"]),
    key("bind_password", Secret, "Password of bind_dn").needs(&["bind_dn"]),
    key("ca", Content(certificates), "CA certificates of the provider"),
    key("unchecked", Flag, "Save changes even if the node cannot reach the provider"),
];

const ROBOT: &[SettingKey] = &[
    key("home", Text(spellings::prefix), "Prefix whose maintainers manage the robot; it cannot change"),
    key("certificate", Text(line), "Name in its client certificate; it cannot change"),
    key("identity", Set(spellings::identity), "Jobs that sign in as the robot, as PROVIDER:CLAIM=VALUE,…"),
    key("disabled", Flag, "Refuse its credentials"),
];

const GROUP: &[SettingKey] = &[
    key("members", Set(principal), "Names of users").excludes(&["provider"]),
    key("provider", Text(principal), "Provider that decides on the members; it cannot change").needs(&["group"]),
    key("group", Text(line), "Name of the group at the provider; it cannot change").needs(&["provider"]),
    key("disabled", Flag, "Suspend its roles"),
];

const ROLE: &[SettingKey] = &[
    key("name", Text(principal_or_everybody), "User, robot or group; or anyone, or signed-in"),
    key("ends_at", Text(spellings::moment), "End of the role, such as 2027-06-30T18:00:00Z"),
];

const SIGNER: &[SettingKey] = &[
    key("key", Content(spellings::public_key), "Public key of cosign").excludes(&["issuer", "certificates"]),
    key("issuer", Text(line), "Issuer of keyless signatures").needs(&["identity"]).excludes(&["certificates"]),
    key("identity", Text(line), "Name in their certificates; * stands for any text").needs(&["issuer"]),
    key("trusted_root", Content(spellings::trusted_root), "Root of a private Sigstore instance").needs(&["issuer"]),
    key("certificates", Content(certificates), "Trust store for Notation"),
    key("subject", Set(line), "Trusted subjects below a CA").needs(&["certificates"]),
    key("timestamp_ca", Content(certificates), "Roots of timestamp authorities").needs(&["certificates"]),
    key("aws_profile", Set(line), "Signing profiles of AWS Signer").needs(&["certificates"]),
];

const UPSTREAM: &[SettingKey] = &[
    key("url", Text(spellings::upstream_url), "Address of the registry, with an optional namespace"),
    key("credentials", Secret, "USER:PASSWORD").excludes(&["credential_helper"]),
    key("credential_helper", Text(line), "NAME of docker-credential-NAME"),
    key("ca", Content(certificates), "CA certificates of the registry"),
    key("allow_host", Set(spellings::allowed_host), "Private or plain HTTP servers for tokens and blobs"),
    key("check", Text(duration), "Interval at which a pulled tag is checked").or("5m"),
    key("keep", Text(duration), "Time after its last pull at which an image is evicted").or("30d"),
    key("via", Set(item), "Regions whose nodes connect to the registry"),
    key("only", Set(item), "Globs for the names that are fetched"),
    key("mirror_of", Text(line), "Name of the registry in the mirror requests of containerd"),
    key("mirror_host", Text(line), "Second name of the cluster, for registry-mirrors of docker"),
    key("follow", Flag, "Be a site of this hub"),
    key("tags", Text(spellings::globs), "Tags that a site fetches ahead").needs(&["follow"]),
    key("platforms", Set(spellings::platform), "Platforms that a site fetches ahead").needs(&["follow"]),
    key("rate", Text(spellings::fetch_rate), "Limit of these fetches per second and node").needs(&["follow"]),
    key("ignore_never_outside", Flag, "Also store images that never_outside at the hub restricts").needs(&["follow"]),
];

const DOWNSTREAM: &[SettingKey] = &[
    key("url", Text(spellings::downstream_url), "Address of the registry, with an optional namespace"),
    key("credentials", Secret, "USER:PASSWORD").excludes(&["credential_helper"]),
    key("credential_helper", Text(line), "NAME of docker-credential-NAME"),
    key("ca", Content(certificates), "CA certificates of the registry"),
    key("allow_host", Set(spellings::allowed_host), "Private or plain HTTP servers for tokens and blobs"),
    key("via", Set(item), "Regions whose nodes connect to the registry"),
    key("only", Set(item), "Globs for the names that are sent"),
    key("tags", Text(globs), "Tags that are sent, such as v*,!v*-rc*"),
    key("rate", Text(spellings::fetch_rate), "Limit of all uploads per second"),
    key("overwrite", Flag, "Also replace tags that somebody else has written there"),
    key("no_attachments", Flag, "Send no signatures, SBOMs or other referrers"),
    key("ignore_never_outside", Flag, "Also send repositories that never_outside restricts"),
];

const IMPORT: &[SettingKey] = &[
    key("from", Set(line), "Images as REPO, REPO:GLOB or REPO@DIGEST"),
    key("every", Text(duration), "Interval at which the import is repeated"),
];

const PREFIX: &[SettingKey] = &[
    key("regions", Regions, "Regions that store copies").excludes(&["never_outside"]),
    key("never_outside", Set(item), "Regions that store copies, while no other one stores a byte"),
    key("copies", Number, "Copies in each of these regions"),
    key("ack_regions", Number, "Regions that a push waits for").needs(&["ack_copies"]),
    key("ack_copies", Number, "Copies that it waits for in each").needs(&["ack_regions"]),
    key("tag_reads", Text(spellings::tag_reads), "linearizable, local, or such as bounded:2s"),
    key("without_leader", Choice(&["serve-stale", "fail"]), "Response to tag reads without a leader"),
    key("blob_checks", Choice(&["linearizable", "regional"]), "Nodes that confirm a missing blob"),
    key("retention", Rules, "Rules such as expire pr-* older 14d; an empty list ends inherited ones"),
    key("immutable", Text(globs), "Tags that never name another image, such as v*,!v*-rc*"),
    key("quota", Text(spellings::quota), "Maximum total size, such as 2TB"),
    key("restore", Text(spellings::restore_window), "How long deleted images can be restored"),
];

const GATE: &[SettingKey] = &[
    key("tags", Text(spellings::gated_tags), "Only these tags, such as v*,!v*-rc*"),
    key("signed_by", Set(spellings::signed_by), "Required signatures; with A,B one of these signers suffices"),
    key("attested", Set(spellings::attested), "Required attestations, as TYPE=A,B"),
    key("deny_severity", Set(spellings::severity), "Refused findings, such as critical or high=30d"),
    key("include_unfixed", Flag, "Also refuse findings without a fix").needs(&["deny_severity"]),
    key("max_database_age", Text(spellings::duration_or_none), "Refuse reports of an older database; at first 30d")
        .needs(&["deny_severity"]),
    key(
        "caches",
        Choice(&["moves", "all", "none"]),
        "Check moves of tags, or also first pulls; at first moves in a cache",
    ),
    key("min_age", Text(duration), "Time for which a cache withholds an image that is new to it").needs(&["caches"]),
    key("rehearse", Flag, "Only warn"),
];

const WEBHOOK: &[SettingKey] = &[
    key("url", SecretUrl, "Address of the receiver").needs(&["secret"]),
    key("secret", Secret, "Secret for signatures, or two lines during a rotation"),
    key("headers", Secret, "Lines with further headers"),
    key("on", Set(spellings::event), "Types of events").or("image.pushed"),
    key("tags", Text(globs), "Only events of these tags"),
    key("format", Choice(&["cloudevents", "distribution", "chat"]), "Format of the requests").or("cloudevents"),
    key("ca", Content(certificates), "CA certificates of the receiver"),
    key("registry", Text(spellings::origin), "Name of this registry in the events; if omitted, it stays"),
    key("via", Set(item), "Regions whose nodes may send"),
];

struct KeyTable {
    keys: &'static [SettingKey],
    rules: &'static [ProtectedKey],
}

impl KeyTable {
    /// In a constant, this does not compile if a key has no rule.
    const fn new(keys: &'static [SettingKey], rules: &'static [ProtectedKey]) -> Self {
        let mut unchecked = keys;
        while let [key, rest @ ..] = unchecked {
            assert!(has_rule(key.name, rules), "a key has no rule; add it to `protections::keys`");
            unchecked = rest;
        }
        Self { keys, rules }
    }
}

const fn has_rule(name: &str, rules: &[ProtectedKey]) -> bool {
    // Constants cannot compare texts with `==`.
    matches!(rules, [rule, rest @ ..] if rule.name.eq_ignore_ascii_case(name) || has_rule(name, rest))
}

impl SettingKind {
    pub(super) const fn keys(self) -> &'static [SettingKey] {
        self.table().keys
    }

    /// The rules that say which changes of its keys weaken a protection.
    pub(super) const fn rules(self) -> &'static [ProtectedKey] {
        self.table().rules
    }

    const fn table(self) -> KeyTable {
        match self {
            Self::Access => const { KeyTable::new(ACCESS, rules::ACCESS) },
            Self::Provider => const { KeyTable::new(PROVIDER, rules::PROVIDER) },
            Self::Robot => const { KeyTable::new(ROBOT, rules::ACCOUNT) },
            Self::Group => const { KeyTable::new(GROUP, rules::ACCOUNT) },
            Self::Role(_) => const { KeyTable::new(ROLE, rules::ROLE) },
            Self::Signer => const { KeyTable::new(SIGNER, rules::SIGNER) },
            Self::Upstream => const { KeyTable::new(UPSTREAM, rules::UPSTREAM) },
            Self::Downstream => const { KeyTable::new(DOWNSTREAM, rules::DOWNSTREAM) },
            Self::Import => const { KeyTable::new(IMPORT, rules::IMPORT) },
            Self::Prefix => const { KeyTable::new(PREFIX, rules::PREFIX) },
            Self::Gate => const { KeyTable::new(GATE, rules::GATE) },
            Self::Webhook => const { KeyTable::new(WEBHOOK, rules::WEBHOOK) },
        }
    }

    /// An entry needs one of these keys, if there are any.
    pub(super) const fn required(self) -> &'static [&'static str] {
        match self {
            Self::Access => &["mode"],
            Self::Provider => &["oidc", "ldap"],
            Self::Role(_) => &["name"],
            Self::Signer => &["key", "issuer", "certificates"],
            Self::Upstream | Self::Downstream | Self::Webhook => &["url"],
            Self::Import => &["from"],
            Self::Gate => &["signed_by", "attested", "deny_severity", "min_age"],
            Self::Robot | Self::Group | Self::Prefix => &[],
        }
    }
}

impl SettingKey {
    const fn or(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    const fn needs(self, needed: &'static [&'static str]) -> Self {
        Self { needed, ..self }
    }

    const fn excludes(self, excluded: &'static [&'static str]) -> Self {
        Self { excluded, ..self }
    }

    /// Checks a text, or one item of a list.
    pub(super) fn spell(&self, text: &str) -> SpelledText {
        match self.form {
            Text(spell) | Set(spell) | Content(spell) => spell(text),
            Choice(words) if !words.contains(&text) => Err(format!("expected {}", words.join(" or "))),
            Rules => spellings::rule(text),
            Choice(_) | Regions | Flag | Number | Secret | SecretUrl => item(text),
        }
    }

    /// Puts a value into an entry, unless it is the default.
    pub(super) fn set(&self, entry: &mut SettingEntry, mut value: Value) {
        if let (Set(_) | Regions, Value::Array(items)) = (self.form, &mut value) {
            // `upstream` widens the types of events, and is none.
            if self.name == "on" && *items == ["upstream"] {
                items.push(json!(self.default));
            }
            items.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            items.dedup();
        }
        let is_default = match &value {
            Value::Null | Value::Bool(false) => true,
            Value::String(text) => *text == self.default_in(entry),
            Value::Array(items) => matches!(self.form, Set(_)) && items.iter().all(|item| item == self.default),
            Value::Bool(true) | Value::Number(_) | Value::Object(_) => false,
        };
        entry.values.extend((!is_default).then_some((self.name, value)));
    }

    /// It may depend on an earlier key.
    pub(super) fn default_in(&self, entry: &SettingEntry) -> String {
        match self.name {
            "name_attribute" => {
                entry.text("users_filter").as_deref().and_then(compared_attribute).unwrap_or("uid").to_owned()
            }
            _ => self.default.to_owned(),
        }
    }
}
