//! Each function checks a value with the parser of its option, and returns the one spelling that `export` prints.

use crate::cli;
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::Platform;
use portolan_registry::gates::{RequirementSettings, SignerSettings, certificates_pem};
use portolan_registry::protections::{duration_text, moment_text, size_text, spell_minutes};
use portolan_registry::{DownstreamSettings, RepoPrefix, UpstreamSettings, parse_filter, parse_rule, rule_text};
use portolan_units::parse;
use portolan_units::time::parse_moment;
use std::collections::BTreeSet;
use url::Url;

pub(super) type SpelledText = Result<String, String>;

fn reason(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub(super) fn line(text: &str) -> SpelledText {
    if text.is_empty() || text.contains(char::is_control) {
        return Err("expected one line of text; omit the key for its default".to_owned());
    }
    Ok(text.to_owned())
}

/// An item of a list that its option separates with commas.
pub(super) fn item(text: &str) -> SpelledText {
    if text.contains(',') {
        Err(r#"list the items separately, as in ["a", "b"]"#.to_owned())
    } else {
        line(text.trim())
    }
}

pub(super) fn prefix(text: &str) -> SpelledText {
    cli::repo_prefix(text).map(|prefix| prefix.to_string())
}

pub(super) fn duration(text: &str) -> SpelledText {
    parse::milliseconds(text).map(duration_text).map_err(reason)
}

pub(super) fn duration_or_none(text: &str) -> SpelledText {
    if text == "none" { line(text) } else { duration(text) }
}

pub(super) fn restore_window(text: &str) -> SpelledText {
    cli::restore_window(text).and_then(|_| duration(text)).map(|time| spell_minutes(&time))
}

pub(super) fn moment(text: &str) -> SpelledText {
    let at_ms = parse_moment(text).ok_or("expected a time with Z or an offset, such as 2027-06-30T18:00:00Z")?;
    Ok(moment_text(at_ms))
}

pub(super) fn quota(text: &str) -> SpelledText {
    cli::quota(text).map(size_text)
}

pub(super) fn fetch_rate(text: &str) -> SpelledText {
    cli::fetch_rate(text).map(size_text)
}

pub(super) fn platform(text: &str) -> SpelledText {
    text.parse::<Platform>().map(String::from).map_err(reason)
}

pub(super) fn rule(text: &str) -> SpelledText {
    parse_rule(text).map(|rule| rule_text(&rule)).map_err(reason)
}

pub(super) fn globs(text: &str) -> SpelledText {
    TagPattern::parse(text).map(|pattern| pattern.to_string()).map_err(reason)
}

/// A gate that selects no tag would protect nothing.
pub(super) fn gated_tags(text: &str) -> SpelledText {
    TagPattern::parse(text).map_err(reason)?.mistakes().next().map_or_else(|| globs(text), Err)
}

pub(super) fn tag_reads(text: &str) -> SpelledText {
    cli::tag_reads(text).map(|reads| reads.to_string())
}

pub(super) fn claim(text: &str) -> SpelledText {
    cli::claim(text).map_err(reason).and_then(|_| line(text))
}

pub(super) fn identity(text: &str) -> SpelledText {
    line(&cli::identity(text)?.to_string())
}

pub(super) fn requirement_text(RequirementSettings { predicate_type, signers }: RequirementSettings) -> String {
    predicate_type.map(|kind| kind + "=").unwrap_or_default() + &Vec::from_iter(BTreeSet::from_iter(signers)).join(",")
}

pub(super) fn signed_by(text: &str) -> SpelledText {
    cli::signed_by(text).map(requirement_text)
}

pub(super) fn attested(text: &str) -> SpelledText {
    let requirement = cli::attested(text)?;
    if !requirement.predicate_type.as_ref().is_some_and(|kind| kind.contains(':')) {
        return Err("give the URI of the predicate type, such as https://slsa.dev/provenance/v1".to_owned());
    }
    Ok(requirement_text(requirement))
}

pub(super) fn severity(text: &str) -> SpelledText {
    let denied = cli::denied(&item(text)?)?;
    Ok(format!("{}={}", denied.severity, duration_text(denied.grace_ms)).trim_end_matches("=0s").to_owned())
}

pub(super) fn event(text: &str) -> SpelledText {
    parse_filter(RepoPrefix::default(), &[&item(text)?], None).map_err(reason)?;
    item(text.trim_start_matches("portolan."))
}

/// The error does not repeat the text, which may have a password.
pub(super) fn address(text: &str) -> SpelledText {
    Url::parse(text)
        .ok()
        .filter(|url| url.has_host() && !url.authority().contains('@'))
        .ok_or("expected a URL such as https://HOST/PATH, without a login")?;
    line(text)
}

pub(super) fn origin(text: &str) -> SpelledText {
    let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    Ok(Url::parse(&address(&url)?).map_err(reason)?.origin().ascii_serialization())
}

pub(super) fn upstream_url(text: &str) -> SpelledText {
    Ok(UpstreamSettings { url: text.to_owned(), ..UpstreamSettings::default() }.respelled().map_err(reason)?.url)
}

pub(super) fn downstream_url(text: &str) -> SpelledText {
    Ok(DownstreamSettings { url: text.to_owned(), ..DownstreamSettings::default() }.respelled().map_err(reason)?.url)
}

pub(super) fn allowed_host(text: &str) -> SpelledText {
    let (url, allow_hosts) = ("https://any".to_owned(), vec![text.to_owned()]);
    Ok(UpstreamSettings { url, allow_hosts, ..UpstreamSettings::default() }
        .respelled()
        .map_err(reason)?
        .allow_hosts
        .concat())
}

pub(super) fn public_key(text: &str) -> SpelledText {
    let mut settings = SignerSettings { key: Some(text.to_owned()), ..SignerSettings::default() };
    settings.keep_public().map_err(reason)?;
    Ok(settings.key.unwrap_or_default())
}

/// Leaves out everything else, because a file for `--ca-file` may have had a private key.
pub(super) fn certificates(text: &str) -> SpelledText {
    let all = portolan_pem::certificates(text.as_bytes()).map_err(reason)?;
    all.iter().map(|der| certificates_pem(der).map_err(reason)).collect()
}

pub(super) fn json(text: &str) -> SpelledText {
    let mut value: serde_json::Value = serde_json::from_str(text).map_err(reason)?;
    value.sort_all_objects();
    Ok(value.to_string())
}

/// Empty for that of the public instance, which is the default.
pub(super) fn trusted_root(text: &str) -> SpelledText {
    let [own, public] = [Some(text), None].map(|root| json(&SignerSettings::stored_root(root).map_err(reason)?));
    if own == public { Ok(String::new()) } else { own }
}

/// The attribute that a filter such as `(sAMAccountName={name})` compares with the name of a person.
pub(in crate::commands) fn compared_attribute(filter: &str) -> Option<&str> {
    let (before, _) = filter.split_once("={name}")?;
    before.rsplit(['(', ' ']).next().filter(|attribute| !attribute.is_empty())
}
