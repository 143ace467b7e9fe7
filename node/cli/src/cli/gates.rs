//! Arguments of the commands about signers, gates, promotion and quarantine.

use super::arguments::{MergeArgs, QueryArgs, explicit_prefix, repo_prefix};
use super::events::BelowPrefixArgs;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use portolan_oci::Digest;
use portolan_registry::RepoPrefix;
use portolan_registry::gates::{CacheMode, RequirementSettings};
use portolan_registry::scanning::{DeniedSeverity, FindingSeverity};
use portolan_units::parse;
use std::path::PathBuf;

/// In milliseconds. `None` accepts any age.
type DatabaseAge = Option<u64>;
/// `None` leaves caches unchecked.
type CacheChoice = Option<CacheMode>;

/// The subcommands of `portolan signer`.
#[derive(Debug, Subcommand)]
pub enum SignerCommand {
    /// Trust a signer for the repositories of a prefix: a cosign key, a keyless identity, or Notation certificates
    Set(Box<SignerSetArgs>),
    /// List the signers
    Ls(BelowPrefixArgs),
    /// Remove a signer; gates then no longer accept its signatures
    Rm(SignerArgs),
}

/// A signer.
#[derive(Debug, Args)]
pub struct SignerArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Name of the signer, such as release
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan signer set`.
#[derive(Debug, Args)]
pub struct SignerSetArgs {
    #[command(flatten)]
    pub(crate) signer: SignerArgs,
    /// Public key in PEM, such as cosign.pub
    #[arg(long, value_name = "FILE", conflicts_with_all = ["issuer", "identity", "trusted_root"])]
    pub(crate) key: Option<PathBuf>,
    /// OpenID Connect issuer of keyless signatures
    #[arg(long, value_name = "URL")]
    pub(crate) issuer: Option<String>,
    /// Identity that the certificate of a keyless signature must name; * matches any text
    #[arg(long, value_name = "GLOB")]
    pub(crate) identity: Option<String>,
    /// trusted_root.json of a Sigstore instance [default: the public Sigstore instance]
    #[arg(long, value_name = "FILE")]
    pub(crate) trusted_root: Option<PathBuf>,
    /// For Notation: CA certificates or self-signed signing certificates, in PEM or DER
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key", "issuer", "identity", "trusted_root"])]
    pub(crate) certificates: Option<PathBuf>,
    /// Subject that a signing certificate from the CA must have, such as 'C=DE, ST=Berlin, O=Example', or '*' for any
    /// subject; repeatable
    #[arg(long, value_name = "DN")]
    pub(crate) subject: Vec<String>,
    /// Root certificates of timestamp authorities; a signature with their timestamp remains valid after its
    /// certificates expire
    #[arg(long, value_name = "FILE")]
    pub(crate) timestamp_ca: Option<PathBuf>,
    /// Signing profile of AWS Signer, or one of its versions; repeatable
    #[arg(long, value_name = "ARN", conflicts_with_all = ["subject", "timestamp_ca"])]
    pub(crate) aws_profile: Vec<String>,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
}

/// The subcommands of `portolan gate`.
#[derive(Debug, Subcommand)]
pub enum GateAction {
    /// Require signatures or a clean scan before an image gets a tag; in a cache, also require them or a minimum age
    /// before an image is served
    Set(GateSetArgs),
    /// List the gates
    Ls(BelowPrefixArgs),
    /// List the existing tags whose images would not pass the gate now; exit with 1 if there are any
    Check(GateArgs),
    /// List the images that caches do not serve because of a gate, with the reasons
    Withheld(BelowPrefixArgs),
    /// Exempt one image in a cache from its gates permanently
    Override(GateOverrideArgs),
    /// Remove a gate
    Rm(GateArgs),
}

/// The prefix of a gate.
#[derive(Debug, Args)]
pub struct GateArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan gate set`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  portolan gate set prod --signed-by release
  portolan gate set prod --tags 'v*' --deny-severity critical,high=30d --rehearse
  portolan gate set prod --enforce
  portolan gate set hub --min-age 3d")]
pub struct GateSetArgs {
    #[command(flatten)]
    pub(crate) gate: GateArgs,
    /// Apply the gate only to tags that match these patterns, such as 'v*,!v*-rc*'; ! excludes tags [default: all tags]
    #[arg(long, value_name = "GLOBS")]
    pub(crate) tags: Option<String>,
    /// Require a signature by any one of these signers, as `portolan signer set` names them. Repeat the option to
    /// require several signatures
    #[arg(long, value_name = "A,B", value_parser = signed_by)]
    pub(crate) signed_by: Vec<RequirementSettings>,
    /// Require an attestation whose predicate type is the URI TYPE, signed by any one of the signers A,B; repeatable
    #[arg(long, value_name = "TYPE=A,B", value_parser = attested)]
    pub(crate) attested: Vec<RequirementSettings>,
    /// Refuse images with a vulnerability of this severity or worse for which a fix exists. With a time, as in
    /// high=30d, tolerate such a vulnerability for 30 days after its publication
    #[arg(long, value_name = "SEVERITY[=TIME],…", value_delimiter = ',', value_parser = denied)]
    pub(crate) deny_severity: Vec<DeniedSeverity>,
    /// With --deny-severity, also refuse images with vulnerabilities for which no fix exists
    #[arg(long)]
    pub(crate) include_unfixed: bool,
    /// Turn off --include-unfixed
    #[arg(long, conflicts_with = "include_unfixed")]
    pub(crate) exclude_unfixed: bool,
    /// Refuse an image if its scan used a vulnerability database that is now older than this time, such as 7d; none
    /// accepts any age [default: 30d]
    #[arg(long, value_name = "TIME|none", value_parser = database_age)]
    pub(crate) max_database_age: Option<DatabaseAge>,
    /// What the gate checks in caches of other registries. With moves, a cached tag keeps its old image until the new
    /// image passes the gate. With all, the cache also refuses the first pull of an image until the image passes
    /// [default: moves if the prefix is within or above a cache, else none]
    #[arg(long, value_name = "MODE")]
    #[arg(value_parser = PossibleValuesParser::new(["moves", "all", "none"]).map(|mode| mode.parse::<CacheMode>().ok()))]
    pub(crate) caches: Option<CacheChoice>,
    /// In a cache, let an image pass only when this time has elapsed since the cache first saw the image, from 1s to
    /// 90d
    #[arg(long, value_name = "TIME", value_parser = parse::milliseconds)]
    pub(crate) min_age: Option<u64>,
    /// Refuse nothing; if an image does not pass, only add a warning to the response and to the audit log
    #[arg(long)]
    pub(crate) rehearse: bool,
    /// Turn off --rehearse, so that the gate refuses images that do not pass. A gate that rehearses needs either option
    #[arg(long, conflicts_with = "rehearse")]
    pub(crate) enforce: bool,
    /// Do not ask for confirmation when --rehearse stops an enforcing gate
    #[arg(long)]
    pub(crate) yes: bool,
    /// List the existing tags that would not pass the gate, and change nothing; exit with 1 if there are any
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
}

/// Arguments of `portolan gate override`.
#[derive(Debug, Args)]
pub struct GateOverrideArgs {
    /// The image, as `portolan gate withheld` prints it
    #[arg(value_name = "REPOSITORY@DIGEST")]
    pub(crate) image: String,
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// List the gates of the image, check whether you may override them, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan image promote`.
#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// Pairs of an image (REPOSITORY:TAG or REPOSITORY@DIGEST) and its new REPOSITORY:TAG
    #[arg(value_names = ["SRC", "DST"], required = true, num_args = 2..)]
    pub(crate) pairs: Vec<String>,
    /// Fail unless the tag DST currently points to DIGEST; repeatable
    #[arg(long, value_name = "DST=DIGEST", value_parser = condition)]
    pub(crate) if_match: Vec<(String, Digest)>,
    /// Proceed even if a gate refuses the image, and record this reason in the audit log; requires the role maintainer
    #[arg(long = "override", value_name = "REASON")]
    pub(crate) override_reason: Option<String>,
    /// Check whether all tags could be written, and write none; a cache still fetches the source
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan image quarantine`.
#[derive(Debug, Args)]
pub struct QuarantineArgs {
    /// REPOSITORY:TAG or REPOSITORY@DIGEST
    #[arg(value_name = "REF")]
    pub(crate) image: String,
    /// Reason that clients see when their pull fails
    #[arg(long, value_name = "TEXT", required_unless_present = "lift", conflicts_with = "lift")]
    pub(crate) reason: Option<String>,
    /// End the quarantine
    #[arg(long)]
    pub(crate) lift: bool,
    /// Apply the quarantine to the image's digest in all repositories of this prefix; / for all repositories
    /// [default: the repository of REF]
    #[arg(long, value_parser = repo_prefix)]
    pub(crate) prefix: Option<RepoPrefix>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

pub(crate) fn signed_by(text: &str) -> Result<RequirementSettings, String> {
    let signers: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
    if signers.iter().any(String::is_empty) {
        return Err("expected names of signers, separated by commas".to_owned());
    }
    Ok(RequirementSettings { predicate_type: None, signers })
}

pub(crate) fn attested(text: &str) -> Result<RequirementSettings, String> {
    // A URI may contain an equals sign, and a name cannot.
    let (kind, names) =
        text.rsplit_once('=').ok_or("expected TYPE=SIGNER, such as https://slsa.dev/provenance/v1=ci")?;
    Ok(RequirementSettings { predicate_type: Some(kind.to_owned()), ..signed_by(names)? })
}

pub(crate) fn denied(text: &str) -> Result<DeniedSeverity, String> {
    let (name, grace) = text.split_once('=').unwrap_or((text, "0s"));
    let severity = FindingSeverity::parse(name.trim()).ok_or("expected critical, high, medium, low or unknown")?;
    let grace_ms = parse::milliseconds(grace.trim()).map_err(|error| error.to_string())?;
    Ok(DeniedSeverity { severity: severity.into(), grace_ms })
}

fn database_age(text: &str) -> Result<DatabaseAge, String> {
    (text != "none").then(|| parse::milliseconds(text)).transpose().map_err(|error| format!("{error}, or none"))
}

fn condition(text: &str) -> Result<(String, Digest), String> {
    let (destination, digest) = text.split_once('=').ok_or("expected DST=DIGEST, such as prod/app:stable=sha256:…")?;
    Ok((destination.to_owned(), digest.parse().map_err(|error: portolan_oci::ParseError| error.to_string())?))
}
