//! Arguments of the commands about access: its mode, roles and identity providers.

use super::arguments::{MergeArgs, QueryArgs, duration, explicit_prefix, repo_prefix};
use super::audit::AccessReportArgs;
use super::principals::{lifetime, principal, principal_or_everybody};
use clap::{Args, Subcommand};
use portolan_registry::{Lifetime, RepoAction, RepoPrefix, Role};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `portolan access`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AccessArgs {
    #[command(subcommand)]
    pub(crate) command: Option<AccessSubcommand>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about the mode of access.
#[derive(Debug, Subcommand)]
pub(crate) enum AccessSubcommand {
    /// Let everybody pull and push, without credentials
    Open(AccessModeArgs),
    /// Ask clients for credentials, but permit all pulls and pushes, and record the requests that `enforce` would
    /// refuse
    Rehearse(AccessModeArgs),
    /// Refuse requests without the necessary role, on every node
    Enforce(AccessModeArgs),
    /// List the clients whose requests the mode `enforce` would refuse
    Report(AccessReportArgs),
    /// Replace the keys that sign the tokens of clients
    RotateKeys(RotateKeysArgs),
}

/// Arguments of `portolan access open`, `rehearse` and `enforce`.
#[derive(Debug, Args)]
pub(crate) struct AccessModeArgs {
    /// Maximum time for which a node that has lost the leader still serves signed-in clients, such as 12h; none removes
    /// the limit [default: no change]
    #[arg(long, value_name = "TIME|none", value_parser = cut_off_limit)]
    pub(crate) cut_off_limit: Option<CutOffLimit>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// How long a node without a leader serves clients with credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutOffLimit {
    /// For ever.
    Unlimited,
    /// For this time.
    Limited(Duration),
}

/// Arguments of `portolan access rotate-keys`.
#[derive(Debug, Args)]
pub(crate) struct RotateKeysArgs {
    /// Also refuse all tokens of the previous keys, so that everybody has to sign in again
    #[arg(long)]
    pub(crate) now: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about the roles of users, robots and groups.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Grant a user, robot or group a role on all repositories of a prefix
    Grant(RoleGrantArgs),
    /// Revoke a role from a user, robot or group
    Revoke(RoleRevokeArgs),
    /// List roles
    Ls(RoleListArgs),
    /// Show whether a user or robot may perform an action on a repository, and which role permits it or is missing
    Explain(RoleExplainArgs),
    /// Grant the roles that a file lists and the cluster lacks
    Apply(RoleApplyArgs),
}

const ROLES_HELP: &str = "\
Roles that you can grant on any prefix:
  reader      pulls images
  writer      also pushes images and deletes tags
  maintainer  also deletes images, changes settings, and grants these three roles

Roles that you can grant only on the prefix /:
  admin       may do everything
  operator    manages the nodes
  auditor     reads the audit log";

/// Arguments of `portolan role grant`.
#[derive(Debug, Args)]
#[command(after_help = ROLES_HELP)]
pub struct RoleGrantArgs {
    /// Repository prefix: team covers team and team/app, but not team-x; / covers all repositories and the cluster
    /// itself
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// User, robot or group that gets the role. The name `anyone` means all clients, even without credentials;
    /// `signed-in` means all clients with valid credentials
    #[arg(value_name = "PRINCIPAL", value_parser = principal_or_everybody)]
    pub(crate) principal: String,
    /// Role to grant: reader, writer, maintainer, admin, operator or auditor; see below
    #[arg(value_name = "ROLE")]
    pub(crate) role: Role,
    /// Time until the role expires, such as 12h or 7d, or none [default: an existing role keeps its end; a new role
    /// expires only if your own role does]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    pub(crate) ttl: Option<Lifetime>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan role revoke`.
#[derive(Debug, Args)]
pub struct RoleRevokeArgs {
    /// Prefix on which the role was granted; / for all repositories and the cluster
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// User, robot or group that has the role, or one of the built-in names `anyone` and `signed-in`
    #[arg(value_name = "PRINCIPAL", value_parser = principal_or_everybody)]
    pub(crate) principal: String,
    /// Role to revoke [default: all roles that PRINCIPAL has on this prefix]
    #[arg(value_name = "ROLE")]
    pub(crate) role: Option<Role>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan role ls`.
#[derive(Debug, Args)]
pub struct RoleListArgs {
    /// List the roles on this prefix and below it [default: all]
    #[arg(value_name = "PREFIX", value_parser = repo_prefix)]
    pub(crate) prefix: Option<RepoPrefix>,
    /// List the roles of this user, robot or group [default: all]
    #[arg(long, value_name = "NAME", value_parser = principal_or_everybody)]
    pub(crate) principal: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan role explain`.
#[derive(Debug, Args)]
pub struct RoleExplainArgs {
    /// User or robot to check, or `anyone` for a client without credentials
    #[arg(value_name = "PRINCIPAL", value_parser = principal_or_everybody)]
    pub(crate) principal: String,
    /// Action to check: push includes deleting tags, delete means deleting images, and manage means changing settings,
    /// roles and robots
    #[arg(value_name = "pull|push|delete|manage", value_parser = action)]
    pub(crate) action: RepoAction,
    /// Repository to check, which need not exist
    #[arg(value_name = "REPOSITORY")]
    pub(crate) repo: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan role apply`.
#[derive(Debug, Args)]
pub struct RoleApplyArgs {
    /// File with all roles, in the format of `portolan role ls --json`
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Check the file, and show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also revoke the roles on this prefix and below it that are not in the file; / for all [default: none]
    #[arg(long, value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prune: Option<RepoPrefix>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about identity providers.
#[derive(Debug, Subcommand)]
pub enum ProviderCommand {
    /// Add or change an identity provider: an OpenID Connect issuer or an LDAP directory
    Set(Box<ProviderSetArgs>),
    /// Remove an identity provider; its users and robots cannot sign in any more
    Rm(ProviderRemoveArgs),
    /// List the identity providers
    Ls(QueryArgs),
}

/// Arguments of `portolan provider set`.
#[derive(Debug, Args)]
pub struct ProviderSetArgs {
    /// Name of the provider in this cluster
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// URL of an OpenID Connect issuer
    #[arg(long, value_name = "URL")]
    pub(crate) oidc: Option<String>,
    /// OAuth client id of this cluster at the issuer; required for people to sign in, but not for CI jobs
    #[arg(long, value_name = "ID", conflicts_with = "ldap")]
    pub(crate) client_id: Option<String>,
    /// File with the OAuth client secret for --client-id
    #[arg(long, value_name = "FILE", conflicts_with = "ldap")]
    pub(crate) client_secret_file: Option<PathBuf>,
    /// Audience that the identity tokens of CI jobs must have [default: portolan]
    #[arg(long, value_name = "TEXT", conflicts_with = "ldap")]
    pub(crate) audience: Option<String>,
    /// Claim with the groups of a person [default: groups are not used]
    #[arg(long, value_name = "CLAIM", conflicts_with = "ldap")]
    pub(crate) groups_claim: Option<String>,
    /// Claim that a person must have, such as hd=example.org at Google; repeat it for further claims
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = claim, conflicts_with = "ldap")]
    pub(crate) require: Vec<(String, String)>,
    /// File with the public keys of the issuer (JWKS) [default: the nodes fetch the keys from the issuer]
    #[arg(long, value_name = "FILE", conflicts_with = "ldap")]
    pub(crate) keys: Option<PathBuf>,
    /// URL of an LDAP directory: ldaps://HOST, or ldap://HOST for StartTLS
    #[arg(long, value_name = "URL", conflicts_with = "oidc")]
    pub(crate) ldap: Option<String>,
    /// Base DN of the LDAP search for people
    #[arg(long, value_name = "DN", conflicts_with = "oidc")]
    pub(crate) users: Option<String>,
    /// LDAP filter that finds a person [default: (uid={name})]
    #[arg(long, value_name = "FILTER", conflicts_with = "oidc")]
    pub(crate) users_filter: Option<String>,
    /// LDAP attribute with the name of a person [default: the attribute that --users-filter compares with {name}]
    #[arg(long, value_name = "NAME", conflicts_with = "oidc")]
    pub(crate) name_attribute: Option<String>,
    /// Base DN of the LDAP search for groups [default: groups are not used]
    #[arg(long, value_name = "DN", conflicts_with = "oidc")]
    pub(crate) groups: Option<String>,
    /// LDAP filter that finds the groups of a person or group [default: (member={dn})]
    #[arg(long, value_name = "FILTER", conflicts_with = "oidc")]
    pub(crate) groups_filter: Option<String>,
    /// DN of the LDAP account with which the nodes search the directory [default: search anonymously]
    #[arg(long, value_name = "DN", conflicts_with = "oidc", requires = "bind_password_file")]
    pub(crate) bind_dn: Option<String>,
    /// File with the password of --bind-dn
    #[arg(long, value_name = "FILE", conflicts_with = "oidc")]
    pub(crate) bind_password_file: Option<PathBuf>,
    /// CA certificates of the provider (PEM) [default: system store of each node]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Save the settings even if the node cannot reach the provider, or if no admin could sign in afterwards
    #[arg(long)]
    pub(crate) unchecked: bool,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan provider rm`.
#[derive(Debug, Args)]
pub struct ProviderRemoveArgs {
    /// Name of the provider
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Remove the provider even if no admin could sign in afterwards
    #[arg(long)]
    pub(crate) unchecked: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

fn cut_off_limit(text: &str) -> Result<CutOffLimit, String> {
    if text == "none" {
        return Ok(CutOffLimit::Unlimited);
    }
    duration(text).map(CutOffLimit::Limited).map_err(|error| format!("{error}, or none"))
}

fn action(text: &str) -> Result<RepoAction, String> {
    RepoAction::by_name(text)
        .ok_or_else(|| format!("expected one of {}", RepoAction::ALL.map(RepoAction::name).join(", ")))
}

pub(crate) fn claim(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("give a claim and its value, as in hd=example.org")
}
