//! Arguments of the commands about users, robots, groups and their secrets.

use super::arguments::{QueryArgs, duration, explicit_prefix};
use clap::{Args, Subcommand};
use portolan_meta::row::{BUILT_IN, is_principal_name};
use portolan_registry::{Lifetime, RepoPrefix, Role, SourceNetwork, WorkloadIdentity};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Which limits a secret keeps that replaces others.
const KEPT_LIMITS_HELP: &str = "\
`portolan robot rotate` keeps the lifetime and the networks of the primary secret, even if that secret has expired or
was revoked. So does `portolan secret add` for a robot without secrets. The primary secret is the one from the creation
of the robot or from its last rotation. If you have added secrets since then, the new secret gets the longest of their
limited lifetimes, and the newest networks.";

/// Where the passwords come from if standard input has two of them.
const NEW_PASSWORD_HELP: &str = "\
With --password-stdin, the command reads the password for NAME from standard input. If you also give --user to
authenticate yourself, supply two lines: first the password of --user, then the password for NAME.";

/// Commands about users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user with a password, or with a generated secret if you give no password
    Add(UserAddArgs),
    /// Change the password of a user, or disable the user
    Set(UserSetArgs),
    /// Remove a user and its roles
    Rm(PrincipalArgs),
    /// List the users with their roles
    Ls(QueryArgs),
    /// Create the users of an htpasswd file; they keep their passwords
    Import(UserImportArgs),
}

/// Arguments of `portolan user add`.
#[derive(Debug, Args)]
#[command(
    after_help = NEW_PASSWORD_HELP,
    mut_arg("password_stdin", |arg| arg.help("Read the password of the new user from standard input; see below"))
)]
pub struct UserAddArgs {
    /// Name of the user
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Role to grant on all repositories (reader, writer or maintainer), or on the cluster (admin, operator or auditor)
    /// [default: none]
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<Role>,
    /// Generate a secret, which programs use instead of the password, even if you give a password [default: generate a
    /// secret only if you give no password]
    #[arg(long)]
    pub(crate) secret: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan user set`.
#[derive(Debug, Args)]
#[command(
    after_help = NEW_PASSWORD_HELP,
    mut_arg("password_stdin", |arg| arg.help("Read the new password from standard input; see below"))
)]
pub struct UserSetArgs {
    /// Name of the user
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) state: PrincipalStateArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Whether the credentials and the roles of a user or robot count.
#[derive(Debug, Args)]
pub(crate) struct PrincipalStateArgs {
    /// Accept the account's credentials again; tokens that were issued before the account was disabled remain revoked
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
    /// Refuse the account's credentials, and revoke all its tokens; the account keeps its roles
    #[arg(long)]
    disable: bool,
}

impl PrincipalStateArgs {
    /// The new state; `None` if it stays.
    pub(crate) const fn enabled(&self) -> Option<bool> {
        match (self.enable, self.disable) {
            (true, _) => Some(true),
            (false, true) => Some(false),
            (false, false) => None,
        }
    }
}

/// Arguments of `portolan user import`.
#[derive(Debug, Args)]
pub struct UserImportArgs {
    /// File with a line `NAME:HASH` for each user
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Check the file, and create no users
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// A user, robot or group.
#[derive(Debug, Args)]
pub struct PrincipalArgs {
    /// Name of the user, robot or group
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about robots, which are the accounts of programs.
#[derive(Debug, Subcommand)]
pub enum RobotCommand {
    /// Create a robot (an account for a program), and print the secret that it uses as its password
    Add(RobotAddArgs),
    /// Disable or enable a robot, or change which OpenID Connect tokens identify it
    Set(RobotSetArgs),
    /// Remove a robot and its roles
    Rm(PrincipalArgs),
    /// List the robots with their roles, and the time at which their next secret expires
    Ls(QueryArgs),
    /// Replace the secret of a robot; with --overlap, the old secret remains valid for a while
    Rotate(RobotRotateArgs),
    /// Revoke all secrets of a robot on all nodes, even while the cluster has no leader
    Revoke(PrincipalArgs),
}

/// Arguments of `portolan robot add`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  portolan robot add shop-ci --role writer:shop
  portolan robot add shop-deploy --home shop --role reader:shop/prod --role writer:shop/charts")]
pub struct RobotAddArgs {
    /// Name of the robot
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Repository prefix whose maintainers may manage the robot. The robot can have roles only on this prefix and below
    /// it [default: the prefix in --role, if you give exactly one role; otherwise only admins manage the robot]
    #[arg(long, alias = "prefix", value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) home: Option<RepoPrefix>,
    /// Role to grant on a repository prefix, such as writer:shop. If you omit :PREFIX, the role applies to --home;
    /// repeatable [default: no role]
    #[arg(long = "role", value_name = "ROLE[:PREFIX]", value_parser = placed_role)]
    pub(crate) roles: Vec<(Role, Option<RepoPrefix>)>,
    /// Lifetime of the secret, such as 12h or 90d, or none [default: it expires only if your own role does]
    #[arg(long, value_name = "TIME", value_parser = lifetime, conflicts_with_all = ["certificate", "identity"])]
    pub(crate) ttl: Option<Lifetime>,
    /// Accept the secret only from clients in these networks, such as 10.0.0.0/8,2001:db8::/32 [default: any network]
    #[arg(long, value_name = "A,B", value_delimiter = ',', conflicts_with_all = ["certificate", "identity"])]
    pub(crate) networks: Vec<SourceNetwork>,
    /// Authenticate the robot by a TLS client certificate that contains this DNS name or URI, instead of by a secret
    #[arg(long, value_name = "NAME")]
    pub(crate) certificate: Option<String>,
    /// Authenticate the robot by an OpenID Connect token from PROVIDER that has these claims, such as
    /// github:repository_id=1234, instead of by a secret; repeatable
    #[arg(long, value_name = "PROVIDER:CLAIM=VALUE,…", value_parser = identity)]
    pub(crate) identity: Vec<WorkloadIdentity>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Parses the lifetime of a secret or a role.
pub(super) fn lifetime(text: &str) -> Result<Lifetime, String> {
    if text == "none" {
        return Ok(Lifetime::Unlimited);
    }

    let time = duration(text).map_err(|error| format!("{error}, or none"))?;
    Ok(Lifetime::Millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
}

/// Arguments of `portolan robot set`.
#[derive(Debug, Args)]
pub struct RobotSetArgs {
    /// Name of the robot
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) state: PrincipalStateArgs,
    /// Authenticate the robot by an OpenID Connect token from PROVIDER that has these claims. Replaces all previous
    /// identities of the robot; repeatable
    #[arg(long, value_name = "PROVIDER:CLAIM=VALUE,…", value_parser = identity)]
    pub(crate) identity: Vec<WorkloadIdentity>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan robot rotate`.
#[derive(Debug, Args)]
#[command(after_help = KEPT_LIMITS_HELP)]
pub struct RobotRotateArgs {
    /// Name of the robot
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Time for which the old secrets remain valid, such as 12h or 7d [default: they expire immediately]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) overlap: Option<Duration>,
    /// Lifetime of the new secret, such as 12h or 90d, or none [default: the lifetime of the primary secret]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    pub(crate) ttl: Option<Lifetime>,
    /// Accept the new secret only from clients in these networks, such as 10.0.0.0/8 [default: the networks of the
    /// primary secret]
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub(crate) networks: Vec<SourceNetwork>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about groups of users.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Create a group
    Add(GroupAddArgs),
    /// Add users to a group, or remove them
    Set(GroupSetArgs),
    /// Remove a group and its roles; the accounts of its members are kept
    Rm(PrincipalArgs),
    /// List the groups with their roles
    Ls(QueryArgs),
    /// Show the members and the roles of a group
    Show(PrincipalArgs),
}

/// Arguments of `portolan group add`.
#[derive(Debug, Args)]
pub struct GroupAddArgs {
    /// Name of the group
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Identity provider that decides who belongs to the group [default: you manage the members with `portolan group
    /// set`]
    #[arg(long, value_name = "NAME", requires = "group", value_parser = principal)]
    pub(crate) provider: Option<String>,
    /// The group as the provider names it: a value of the groups claim, or a DN
    #[arg(long, value_name = "VALUE", requires = "provider")]
    pub(crate) group: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan group set`.
#[derive(Debug, Args)]
pub struct GroupSetArgs {
    /// Name of the group
    #[arg(value_name = "NAME", value_parser = principal)]
    pub(crate) name: String,
    /// Users to add
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = principal)]
    pub(crate) add: Vec<String>,
    /// Users to remove
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = principal)]
    pub(crate) remove: Vec<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about the secrets of users and robots.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a secret, and print it
    Add(SecretAddArgs),
    /// Revoke a secret on all nodes, even while the cluster has no leader
    Rm(SecretRemoveArgs),
    /// List the secrets with their expiry times and their last use
    Ls(SecretListArgs),
}

/// Arguments of `portolan secret add`.
#[derive(Debug, Args)]
#[command(after_help = KEPT_LIMITS_HELP)]
pub struct SecretAddArgs {
    /// User or robot that gets the secret [default: you]
    #[arg(value_name = "PRINCIPAL", value_parser = principal)]
    pub(crate) principal: Option<String>,
    /// Note on the purpose of the secret
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) label: String,
    /// Lifetime of the secret, such as 12h or 90d, or none [default: it expires only if your own role does; for a
    /// robot without secrets, the lifetime of its primary secret]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    pub(crate) ttl: Option<Lifetime>,
    /// Accept the secret only from clients in these networks, such as 10.0.0.0/8,2001:db8::/32 [default: any network;
    /// for a robot without secrets, the networks of its primary secret]
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub(crate) networks: Vec<SourceNetwork>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan secret rm`.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct SecretRemoveArgs {
    /// User or robot that has the secret [default: you]
    #[arg(value_name = "PRINCIPAL", value_parser = principal)]
    pub(crate) principal: Option<String>,
    /// Number of the secret in the output of `portolan secret ls`
    #[arg(value_name = "NUMBER", value_parser = secret_number)]
    pub(crate) number: u32,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan secret ls`.
#[derive(Debug, Args)]
pub struct SecretListArgs {
    /// User or robot [default: you]
    #[arg(value_name = "PRINCIPAL", value_parser = principal)]
    pub(crate) principal: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Parses the name of a user, robot, group or provider, which becomes a part of a URL.
pub(crate) fn principal(text: &str) -> Result<String, String> {
    if is_principal_name(text) {
        Ok(text.to_owned())
    } else if is_built_in(text) {
        Err("this name stands for several clients; choose another one".to_owned())
    } else {
        Err("expected up to 128 letters, digits and . _ - @ +, beginning with a letter or digit".to_owned())
    }
}

/// Whether a name stands for everybody, or for everybody with valid credentials.
fn is_built_in(text: &str) -> bool {
    BUILT_IN.iter().any(|(_, name)| *name == text)
}

/// Parses `ROLE` or `ROLE:PREFIX`.
fn placed_role(text: &str) -> Result<(Role, Option<RepoPrefix>), String> {
    let (role, prefix) = text.split_once(':').map_or((text, None), |(role, prefix)| (role, Some(prefix)));
    let role = role.parse().map_err(|error| format!("{error}; the role comes first, as in writer:shop"))?;
    if prefix == Some("") {
        return Err("the prefix is empty; write / for all repositories".to_owned());
    }
    Ok((role, prefix.map(explicit_prefix).transpose()?))
}

fn secret_number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| "expected the number of a secret, as in `portolan secret ls`".to_owned())
}

/// Parses a name that may be that of a built-in group.
pub(crate) fn principal_or_everybody(text: &str) -> Result<String, String> {
    if is_built_in(text) { Ok(text.to_owned()) } else { principal(text) }
}

/// Parses an identity of a robot: `PROVIDER:CLAIM=VALUE,CLAIM=VALUE`.
pub(crate) fn identity(text: &str) -> Result<WorkloadIdentity, String> {
    let error = || "expected a provider and claims, such as github:repository_id=1234,ref=refs/heads/main".to_owned();
    let (provider, claims) = text.split_once(':').ok_or_else(error)?;
    let claim = |claim: &str| {
        let (name, value) = claim.split_once('=')?;
        (!name.is_empty() && !value.is_empty()).then(|| (name.to_owned(), value.to_owned()))
    };
    let claims: BTreeMap<String, String> = claims.split(',').map(claim).collect::<Option<_>>().ok_or_else(error)?;
    Ok(WorkloadIdentity { provider: principal(provider)?, claims })
}

#[cfg(test)]
mod tests {
    use super::{identity, principal, principal_or_everybody};

    #[test]
    fn an_identity_has_a_provider_and_claims() {
        for (text, expected) in [
            ("github:repository_id=1", Some(("github", vec![("repository_id", "1")]))),
            ("k8s:sub=system:serviceaccount:ci:build", Some(("k8s", vec![("sub", "system:serviceaccount:ci:build")]))),
            ("gitlab:ref=a=b,project_id=7", Some(("gitlab", vec![("project_id", "7"), ("ref", "a=b")]))),
            ("github", None),
            ("github:", None),
            ("github:sub", None),
            ("github:sub=", None),
            ("github:sub=a,", None),
            (":sub=a", None),
        ] {
            let found = identity(text).ok();
            let claims = |identity: &super::WorkloadIdentity| {
                let claims = identity.claims.iter().map(|(name, value)| format!("{name}={value}"));
                (identity.provider.clone(), claims.collect::<Vec<_>>())
            };
            let expected = expected.map(|(provider, claims)| {
                let claims = claims.into_iter().map(|(name, value)| format!("{name}={value}"));
                (provider.to_owned(), claims.collect::<Vec<_>>())
            });
            assert_eq!(found.as_ref().map(claims), expected, "{text}");
        }
    }

    #[test]
    fn only_roles_can_be_those_of_everybody() {
        for (name, is_principal, can_have_roles) in [
            ("ci", true, true),
            ("alice@corp", true, true),
            ("anyone", false, true),
            ("a/b", false, false),
            ("", false, false),
        ] {
            assert_eq!((principal(name).is_ok(), principal_or_everybody(name).is_ok()), (is_principal, can_have_roles));
        }
    }
}
