//! The rule of each key. The keys of the settings file do not compile unless they are listed here.

use super::rule::{ProtectedKey, WeakerIf};

const OTHER_PEOPLE: &str = "other people may be able to sign in";
const OTHER_GROUPS: &str = "people may get other groups, and thus other roles";
const OTHER_SIGNATURES: &str = "other signatures are accepted";
const NEW_CERTIFICATE: &str = "it has a certificate that was not trusted before";
const FURTHER_REGIONS: &str = "nodes of further regions may connect to the server";
const FURTHER_SERVERS: &str = "the nodes may connect to further private servers";
const FURTHER_IMAGES: &str = "further images may pass the gate";
const OLD_TAGS: &str = "a pull may get an outdated tag";

const fn key(name: &'static str, rule: WeakerIf, consequence: &'static str) -> ProtectedKey {
    ProtectedKey { name, rule, consequence }
}

/// A key for which any value is as safe as another. Only the loss of its value gets a warning.
const fn optional(name: &'static str) -> ProtectedKey {
    key(name, WeakerIf::Dropped, "")
}

/// A key whose changes get no warning.
const fn neutral(name: &'static str) -> ProtectedKey {
    key(name, WeakerIf::Never, "")
}

pub const ACCESS: &[ProtectedKey] = &[
    key(
        "mode",
        WeakerIf::MovesDown(&["enforce", "rehearse", "open"]),
        "clients need no role, and `open` also has no audit log",
    ),
    key("cut_off_limit", WeakerIf::Larger, "a region without a leader accepts revoked credentials for longer"),
];

pub const PROVIDER: &[ProtectedKey] = &[
    optional("oidc"),
    optional("client_id"),
    optional("client_secret"),
    key("audience", WeakerIf::Replaced, "identity tokens for another audience are accepted"),
    optional("groups_claim"),
    key("require", WeakerIf::ItemRemoved, OTHER_PEOPLE),
    optional("keys"),
    optional("ldap"),
    key("users", WeakerIf::Replaced, OTHER_PEOPLE),
    key("users_filter", WeakerIf::Replaced, OTHER_PEOPLE),
    optional("name_attribute"),
    key("groups", WeakerIf::Replaced, OTHER_GROUPS),
    key("groups_filter", WeakerIf::Replaced, OTHER_GROUPS),
    optional("bind_dn"),
    optional("bind_password"),
    optional("ca"),
    neutral("unchecked"),
];

/// Of users, robots and groups.
pub const ACCOUNT: &[ProtectedKey] = &[
    neutral("home"),
    neutral("certificate"),
    neutral("provider"),
    neutral("group"),
    neutral("members"),
    key("identity", WeakerIf::ItemAdded, "further jobs can sign in as the robot"),
    key("disabled", WeakerIf::Dropped, "the secrets and roles of the account work again"),
];

pub const ROLE: &[ProtectedKey] = &[neutral("name"), key("ends_at", WeakerIf::Larger, "the role lasts longer")];

pub const SIGNER: &[ProtectedKey] = &[
    key("key", WeakerIf::Replaced, OTHER_SIGNATURES),
    key("issuer", WeakerIf::Replaced, OTHER_SIGNATURES),
    key("identity", WeakerIf::LimitWidens, OTHER_SIGNATURES),
    key(
        "trusted_root",
        WeakerIf::Changed,
        "the signer has another root, by default that of Sigstore's public instance",
    ),
    key("certificates", WeakerIf::CertificateAdded, NEW_CERTIFICATE),
    key("subject", WeakerIf::ItemAdded, OTHER_SIGNATURES),
    key("timestamp_ca", WeakerIf::CertificateAdded, NEW_CERTIFICATE),
    key("aws_profile", WeakerIf::LimitWidens, OTHER_SIGNATURES),
];

pub const UPSTREAM: &[ProtectedKey] = &[
    key("url", WeakerIf::UrlWidens, "the new address covers further repositories or other ones, or has no TLS"),
    optional("credentials"),
    optional("credential_helper"),
    optional("ca"),
    key("allow_host", WeakerIf::ItemAdded, FURTHER_SERVERS),
    neutral("check"),
    key("keep", WeakerIf::Smaller, "images are evicted sooner"),
    key("via", WeakerIf::LimitWidens, FURTHER_REGIONS),
    key("only", WeakerIf::GlobsWiden, "readers of the prefix can pull further repositories of the upstream"),
    optional("mirror_of"),
    optional("mirror_host"),
    key("follow", WeakerIf::Dropped, "the cache evicts images, and misses the quarantines of the hub"),
    key("tags", WeakerIf::Replaced, "the site fetches and keeps other tags"),
    key("platforms", WeakerIf::LimitNarrows, "the site cannot serve other platforms offline"),
    optional("rate"),
    key("ignore_never_outside", WeakerIf::Set, "the site stores repositories that never-outside at its hub restricts"),
    key("migrate", WeakerIf::Dropped, "the prefix refuses pushes"),
];

pub const DOWNSTREAM: &[ProtectedKey] = &[
    key("url", WeakerIf::Replaced, "the images go to the new address, and their copies at the old one stay"),
    optional("credentials"),
    optional("credential_helper"),
    optional("ca"),
    key("allow_host", WeakerIf::ItemAdded, FURTHER_SERVERS),
    key("via", WeakerIf::LimitWidens, FURTHER_REGIONS),
    key("only", WeakerIf::GlobsWiden, "further repositories leave the cluster"),
    key("tags", WeakerIf::GlobsWiden, "further tags leave the cluster"),
    optional("rate"),
    key("overwrite", WeakerIf::Set, "the cluster replaces tags that somebody else has written there"),
    key("no_attachments", WeakerIf::Set, "images arrive there without their signatures and SBOMs"),
    key("ignore_never_outside", WeakerIf::Set, "repositories that never-outside restricts leave the cluster"),
];

pub const IMPORT: &[ProtectedKey] = &[neutral("from"), optional("every")];

pub const PREFIX: &[ProtectedKey] = &[
    key("regions", WeakerIf::RegionRemoved, "the other regions keep no copies"),
    key("never_outside", WeakerIf::LimitWidens, "further regions may store the blobs"),
    key("copies", WeakerIf::Smaller, "each region keeps fewer copies"),
    key("ack_regions", WeakerIf::Smaller, "a push waits for fewer regions"),
    key("ack_copies", WeakerIf::FewerAcks, "a push waits for fewer copies"),
    key("tag_reads", WeakerIf::ReadsStaler, OLD_TAGS),
    key("without_leader", WeakerIf::Leaves("fail"), OLD_TAGS),
    key(
        "blob_checks",
        WeakerIf::Leaves("linearizable"),
        "a check may miss a blob that another region has just received",
    ),
    key("retention", WeakerIf::DeletesSooner, "can be deleted sooner"),
    key("immutable", WeakerIf::GlobsNarrow, "further tags can be overwritten"),
    key("quota", WeakerIf::SharedLimitRises, "the repositories that shared the old quota can grow larger in total"),
    key("restore", WeakerIf::Smaller, "deleted images can be restored for a shorter time"),
];

pub const GATE: &[ProtectedKey] = &[
    key("tags", WeakerIf::GlobsNarrow, "tags that only the old globs select need not pass the gate"),
    key("signed_by", WeakerIf::RequirementEnds, FURTHER_IMAGES),
    key("attested", WeakerIf::RequirementEnds, FURTHER_IMAGES),
    key("deny_severity", WeakerIf::SeverityEnds, FURTHER_IMAGES),
    key("include_unfixed", WeakerIf::Dropped, "findings without a fix pass the gate"),
    key("max_database_age", WeakerIf::Larger, "reports of older databases pass the gate"),
    key("caches", WeakerIf::MovesDown(&["all", "moves", ""]), "caches serve further images without a check"),
    key("min_age", WeakerIf::MinimumFalls, "caches serve younger images"),
    key("rehearse", WeakerIf::Set, "the gate is no longer enforced, and refuses nothing"),
];

pub const WEBHOOK: &[ProtectedKey] = &[
    key("url", WeakerIf::LosesTls, "events and headers are sent without TLS"),
    neutral("secret"),
    optional("headers"),
    key("on", WeakerIf::ItemRemoved, "the receiver no longer gets the other events"),
    key("tags", WeakerIf::Changed, "the receiver gets the events of other tags"),
    neutral("format"),
    optional("ca"),
    neutral("registry"),
    key("via", WeakerIf::LimitWidens, FURTHER_REGIONS),
];

pub const SCANNING: &[ProtectedKey] = &[
    neutral("database"),
    optional("java_database"),
    key("exclude", WeakerIf::ItemAdded, "further repositories are not scanned"),
];
