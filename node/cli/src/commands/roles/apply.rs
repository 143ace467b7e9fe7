//! `portolan role apply`: grants the roles in a file that the cluster lacks, and may revoke others. The file has the
//! format of `portolan role ls --json`.
//!
//! The node first checks all roles that it would grant. So a mistake in the file changes nothing.

use super::texts::sentence;
use crate::cli::RoleApplyArgs;
use crate::client::{ClientError, NodeClient};
use crate::commands::formatting::now_ms;
use crate::commands::paged_report::read_all;
use crate::commands::revocation::{ends_earlier, require_confirmed, unconfirmed};
use crate::commands::terminal::print_line;
use futures::future::join_all;
use portolan_api::endpoints::roles::{GRANT_ROLE, LIST_ROLES, REVOKE_ROLE};
use portolan_config::config::line_of;
use portolan_config::text_file::read_text;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{GrantReport, GrantRequest, RepoPrefix, Role};
use portolan_units::time::parse_moment;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Number of roles that are checked or granted at the same time. Each change waits for the nodes of all regions.
const CONCURRENT: usize = 8;

/// The content of a file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleFile {
    grants: Vec<RoleEntry>,
    /// Only a page of the API has a value.
    #[serde(default)]
    next: Option<String>,
}

/// A role in a file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleEntry {
    prefix: RepoPrefix,
    principal: String,
    role: Role,
    #[serde(default)]
    ends_at: Option<String>,
    // The list also says who has granted the role, and when.
    #[serde(default, rename = "granted_by")]
    _granted_by: IgnoredAny,
    #[serde(default, rename = "granted_at")]
    _granted_at: IgnoredAny,
}

/// The same file, with the text of each role, whose position gives the number of its line.
#[derive(Deserialize)]
struct RoleTexts<'a> {
    #[serde(borrow)]
    grants: Vec<&'a RawValue>,
}

/// A role that the cluster should have.
#[derive(Debug)]
struct WantedRole {
    /// Number of the line on which it begins, from 1.
    line: usize,
    request: GrantRequest,
}

/// What has to change in the cluster.
struct RoleDifference<'a> {
    granted: Vec<&'a WantedRole>,
    revoked: Vec<GrantReport>,
    /// Whether one of the granted roles gets an earlier end.
    shortens: bool,
}

/// Grants the roles in a file that the cluster lacks, and may revoke others.
///
/// # Errors
/// Fails if the file is invalid, or the node refuses a change or does not answer.
pub(super) async fn run(args: &RoleApplyArgs) -> Result<(), CommandError> {
    let invalid = |problems| CommandError::Usage(UsageError::RoleFile { file: args.file.clone(), problems });
    let text = read_text(&args.file).map_err(CommandError::file(&args.file))?;
    let wanted = parse(&text).map_err(invalid)?;
    let client = NodeClient::from_args(&args.query.server)?;
    let known = read_all(&client, &LIST_ROLES, &[]).await?.data.grants;
    let mut difference = RoleDifference::new(&wanted, known, args.prune.as_ref(), now_ms());
    let problems = check(&client, &difference.granted).await?;
    if !problems.is_empty() {
        return Err(invalid(problems));
    }
    let silent = if args.dry_run { BTreeSet::new() } else { difference.apply(&client).await? };
    let silent: Vec<String> = silent.into_iter().collect();
    print_line(&if args.query.json {
        difference.to_json(args.dry_run, &silent).to_string()
    } else {
        format!("{}{}", difference.render(args.dry_run), unconfirmed(&silent, "decide by the previous roles"))
    })?;
    if difference.shortens || !difference.revoked.is_empty() { require_confirmed(&silent) } else { Ok(()) }
}

/// Reads the roles, or says what is wrong with the text.
fn parse(text: &str) -> Result<Vec<WantedRole>, Vec<String>> {
    let error = |error: serde_json::Error| vec![format!("{error}; `portolan role ls --json` prints the format")];
    let file: RoleFile = serde_json::from_str(text).map_err(error)?;
    let texts: RoleTexts<'_> = serde_json::from_str(text).map_err(error)?;
    if file.next.is_some() {
        return Err(vec!["this is only a part of a list; `portolan role ls --json` prints all of it".to_owned()]);
    }
    let (mut roles, mut problems, mut lines) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (entry, role_text) in file.grants.into_iter().zip(texts.grants) {
        let line = line_of(text, role_text.get().as_ptr().addr() - text.as_ptr().addr());
        let RoleEntry { prefix, principal, role, ends_at, .. } = entry;
        if let Some(first) = lines.insert((prefix.to_string(), principal.clone(), role), line) {
            problems.push(format!("line {line}: line {first} has the same role"));
        }
        roles.push(WantedRole { line, request: GrantRequest::exact(prefix, principal, role, ends_at) });
    }
    if problems.is_empty() { Ok(roles) } else { Err(problems) }
}

/// What identifies a role. A second grant of it replaces the first one.
fn key(prefix: &str, principal: &str, role: &impl ToString) -> [String; 3] {
    [prefix.to_owned(), principal.to_owned(), role.to_string()]
}

/// Asks the node whether it can grant the roles. Returns the reasons against it, with their lines.
async fn check(client: &NodeClient, roles: &[&WantedRole]) -> Result<Vec<String>, CommandError> {
    let mut problems = Vec::new();
    for some in roles.chunks(CONCURRENT) {
        let answers = join_all(some.iter().map(|role| grant(client, &[("dry_run", "true")], &role.request))).await;
        for (role, answer) in some.iter().zip(answers) {
            match answer {
                Ok(_) => {}
                Err(ClientError::Refused { status: 400 | 403 | 404 | 409, message, .. }) => {
                    problems.push(format!("line {}: {message}", role.line));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(problems)
}

/// Grants a role, and returns the names of the nodes that have not confirmed it.
async fn grant(
    client: &NodeClient,
    parameters: &[(&'static str, &str)],
    role: &GrantRequest,
) -> Result<Vec<String>, ClientError> {
    Ok(client.call(&GRANT_ROLE, parameters).body(role).await?.data.unconfirmed)
}

impl<'a> RoleDifference<'a> {
    /// `prune`: the prefix whose other roles are revoked.
    fn new(wanted: &'a [WantedRole], known: Vec<GrantReport>, prune: Option<&RepoPrefix>, now_ms: u64) -> Self {
        // A role that has ended is none, in the file and in the cluster.
        let lasts = |ends_at: Option<&str>| ends_at.and_then(parse_moment).is_none_or(|end_ms| now_ms < end_ms);
        let known = known.into_iter().filter(|grant| lasts(grant.ends_at.as_deref()));
        let mut others: BTreeMap<[String; 3], GrantReport> =
            known.map(|grant| (key(&grant.prefix, &grant.principal, &grant.role), grant)).collect();
        let mut granted = Vec::new();
        let mut shortens = false;
        for role in wanted.iter().filter(|role| lasts(role.request.ends_at.as_deref())) {
            let GrantRequest { prefix, principal, role: name, ends_at, .. } = &role.request;
            let known = others.remove(&key(prefix.as_str(), principal, name));
            shortens |= known.as_ref().is_some_and(|known| ends_earlier(known.ends_at.as_deref(), ends_at.as_deref()));
            let end = ends_at.as_deref().map(parse_moment);
            if known.is_none_or(|known| known.ends_at.as_deref().map(parse_moment) != end) {
                granted.push(role);
            }
        }
        let is_pruned = |grant: &GrantReport| {
            let prefix = RepoPrefix::parse(&grant.prefix);
            prune.is_some_and(|prune| prefix.is_ok_and(|prefix| prune.contains(&prefix)))
        };
        Self { granted, revoked: others.into_values().filter(is_pruned).collect(), shortens }
    }

    /// Makes the changes. Returns the names of the nodes that have not confirmed them.
    async fn apply(&mut self, client: &NodeClient) -> Result<BTreeSet<String>, CommandError> {
        let mut silent = BTreeSet::new();
        for some in self.granted.chunks(CONCURRENT) {
            for answer in join_all(some.iter().map(|role| grant(client, &[], &role.request))).await {
                silent.extend(answer?);
            }
        }
        // Without its own roles, the client could not revoke the others.
        let own = if self.revoked.is_empty() { None } else { client.user_name().await? };
        self.revoked.sort_by_key(|grant| own.as_ref() == Some(&grant.principal));
        for GrantReport { prefix, principal, role, .. } in &self.revoked {
            let parameters = [("prefix", prefix.as_str()), ("principal", principal), ("role", &role.to_string())];
            silent.extend(client.call(&REVOKE_ROLE, &parameters).await?.data.unconfirmed);
        }
        Ok(silent)
    }

    /// The granted roles as the cluster will list them.
    fn reports(&self) -> impl Iterator<Item = GrantReport> {
        self.granted.iter().map(|WantedRole { request, .. }| GrantReport {
            prefix: request.prefix.to_string(),
            principal: request.principal.clone(),
            role: request.role.into(),
            ends_at: request.ends_at.clone(),
            granted_by: String::new(),
            granted_at: String::new(),
        })
    }

    fn render(&self, is_dry_run: bool) -> String {
        if self.granted.is_empty() && self.revoked.is_empty() {
            return "nothing to change: the cluster has these roles".to_owned();
        }
        let granted = self.reports().map(|grant| format!("+ {}\n", sentence(&grant)));
        let revoked = self.revoked.iter().map(|grant| format!("- {}\n", sentence(grant)));
        let (lines, grants, revocations) =
            (granted.chain(revoked).collect::<String>(), self.granted.len(), self.revoked.len());
        if is_dry_run {
            format!("{lines}would grant {grants} and revoke {revocations}; nothing was changed")
        } else {
            format!("{lines}granted {grants}, revoked {revocations}")
        }
    }

    fn to_json(&self, is_dry_run: bool, unconfirmed: &[String]) -> Value {
        let role = |grant: &GrantReport| {
            let GrantReport { prefix, principal, role, ends_at, .. } = grant;
            json!({ "prefix": prefix, "principal": principal, "role": role, "ends_at": ends_at })
        };
        let granted: Vec<Value> = self.reports().map(|grant| role(&grant)).collect();
        let revoked: Vec<Value> = self.revoked.iter().map(role).collect();
        json!({ "dry_run": is_dry_run, "granted": granted, "revoked": revoked, "unconfirmed": unconfirmed })
    }
}

#[cfg(test)]
mod tests;
