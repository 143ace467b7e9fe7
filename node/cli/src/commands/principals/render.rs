//! Texts about users, robots and groups. Pure.

use crate::commands::formatting::minute;
use crate::commands::revocation::unconfirmed;
use crate::commands::roles::describe;
use crate::commands::terminal::{Colour, paint, render_table, table};
use portolan_registry::{GrantReport, PrincipalChange, PrincipalKind, PrincipalReport, SecretReport};
use std::collections::BTreeMap;

/// A new user, robot or group. Its secret is on a line of its own.
pub(super) fn created(kind: PrincipalKind, change: &PrincipalChange) -> String {
    let secret =
        change.secret.as_ref().map_or_else(String::new, |secret| format!("; its secret, shown only now:\n{secret}"));
    let unconfirmed = unconfirmed(&change.unconfirmed, &format!("refuse {}", change.name));
    format!("created {kind} {}{secret}{unconfirmed}", paint(&change.name, Colour::Strong))
}

/// The new secret of a robot, and the end of the others. `overlaps` is whether they continue to work for a while.
pub(super) fn rotated(change: &PrincipalChange, overlaps: bool) -> String {
    let others = change.principal.secrets.split_last().map_or(&[][..], |(_, others)| others);
    let last_end = others.iter().filter_map(|secret| secret.ends_at.as_deref()).max();
    let old = match last_end.filter(|_| overlaps) {
        Some(end) => format!("the old secrets end at the latest on {}", minute(end)),
        None => "all old secrets are refused".to_owned(),
    };
    let new = match change.principal.secrets.last().and_then(|secret| secret.ends_at.as_deref()) {
        Some(end) => format!("it expires on {}", minute(end)),
        None => "it never expires".to_owned(),
    };

    let name = paint(&change.name, Colour::Strong);
    let secret = change.secret.as_deref().unwrap_or_default();
    let unconfirmed = unconfirmed(&change.unconfirmed, "accept the old secrets");
    format!("the new secret of {name}, shown only now:\n{secret}\n{new}; {old}{unconfirmed}")
}

/// A revocation of `what`, such as `all secrets of ci`.
pub(in crate::commands) fn revoked(change: &PrincipalChange, what: &str) -> String {
    let scope = match (change.pending, change.unconfirmed.is_empty()) {
        (false, true) => "refused everywhere",
        (false, false) => "refused",
        (true, _) => "refused by this node, and by the others as soon as the cluster has a leader",
    };
    let (verb, risk) = if what.starts_with("all ") { ("are", "accept them") } else { ("is", "accept it") };
    format!("{what} {verb} {scope}{}", unconfirmed(&change.unconfirmed, risk))
}

/// A table of users, robots or groups with their roles.
pub(super) fn list(kind: PrincipalKind, principals: &[PrincipalReport], grants: &[GrantReport]) -> String {
    if principals.is_empty() {
        return format!("no {kind}s that you may see; `portolan {kind} add NAME` creates one");
    }
    let mut roles: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for grant in grants {
        roles.entry(&grant.principal).or_default().push(describe(grant));
    }
    let heads: &[&str] = match kind {
        PrincipalKind::User => &["NAME", "ROLES", "GROUPS", "SECRETS", "LAST USE"],
        PrincipalKind::Robot => &["NAME", "HOME", "ROLES", "SECRETS", "NEXT END", "LAST USE"],
        PrincipalKind::Group => &["NAME", "ROLES", "PROVIDER"],
    };
    let mut rows = table(heads);
    for principal in principals {
        let roles = roles.get(principal.name.as_str()).map(|roles| roles.join(", "));
        let mark = if principal.enabled { "" } else { " (disabled)" };
        let name = format!("{}{mark}", principal.name);
        let (secrets, last_use) = (principal.secrets.len().to_string(), last_use(&principal.secrets));
        rows.add_row(match kind {
            PrincipalKind::User => vec![name, shown(roles), shown_list(&principal.groups), secrets, shown(last_use)],
            PrincipalKind::Robot => {
                let home = shown(principal.home.clone());
                vec![name, home, shown(roles), secrets, shown(next_end(&principal.secrets)), shown(last_use)]
            }
            PrincipalKind::Group => vec![name, shown(roles), shown(principal.provider.clone())],
        });
    }
    render_table(&rows)
}

/// One group with its members and roles.
pub(super) fn group(group: &PrincipalReport, grants: &[GrantReport]) -> String {
    let mark = if group.enabled { "" } else { " (disabled)" };
    let mut lines = vec![format!("group {}{mark}", paint(&group.name, Colour::Strong))];

    if let Some((provider, name)) = group.provider.as_ref().zip(group.group.as_ref()) {
        lines.push(format!("provider: {provider}, group {name}; only members who have signed in are listed"));
    }
    lines.push(format!("members:  {}", shown_list(group.members.as_deref().unwrap_or_default())));
    lines.push(format!("roles:    {}", shown_list(&Vec::from_iter(grants.iter().map(describe)))));
    lines.join("\n")
}

fn shown(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

fn shown_list(names: &[String]) -> String {
    shown(Some(names.join(", ")))
}

fn last_use(secrets: &[SecretReport]) -> Option<String> {
    secrets.iter().filter_map(|secret| secret.last_used_on.clone()).max()
}

fn next_end(secrets: &[SecretReport]) -> Option<String> {
    // Times of one format sort like texts.
    secrets.iter().filter_map(|secret| secret.ends_at.as_deref()).min().map(minute)
}

#[cfg(test)]
mod tests {
    use super::{created, list, revoked, rotated};
    use portolan_registry::{GrantReport, PrincipalChange, PrincipalKind, PrincipalReport, Role, SecretReport};

    fn secret(number: u32, ends_at: Option<&str>, last_used_on: Option<&str>) -> SecretReport {
        SecretReport {
            number,
            label: String::new(),
            created_at: "2026-12-01T00:00:00.000Z".to_owned(),
            ends_at: ends_at.map(str::to_owned),
            networks: Vec::new(),
            last_used_on: last_used_on.map(str::to_owned),
        }
    }

    fn principal(kind: PrincipalKind, name: &str, secrets: Vec<SecretReport>) -> PrincipalReport {
        PrincipalReport {
            disabled_by_file: false,
            group: None,
            name: name.to_owned(),
            kind: kind.into(),
            enabled: true,
            home: None,
            provider: None,
            certificate: None,
            has_password: false,
            secrets,
            identities: Vec::new(),
            groups: Vec::new(),
            members: None,
            created_at: "2026-12-01T00:00:00.000Z".to_owned(),
            created_by: "admin".to_owned(),
        }
    }

    fn change(secret: Option<&str>, secrets: Vec<SecretReport>) -> PrincipalChange {
        PrincipalChange {
            warnings: Vec::new(),
            name: "ci".to_owned(),
            secret: secret.map(str::to_owned),
            unconfirmed: Vec::new(),
            pending: false,
            principal: principal(PrincipalKind::Robot, "ci", secrets),
        }
    }

    #[test]
    fn a_secret_is_on_a_line_of_its_own() {
        let new = change(Some("ptl_x"), Vec::new());
        assert_eq!(created(PrincipalKind::Robot, &new), "created robot ci; its secret, shown only now:\nptl_x");
        assert_eq!(created(PrincipalKind::User, &change(None, Vec::new())), "created user ci");
    }

    #[test]
    fn a_rotation_names_the_end_of_the_old_secrets() {
        let new = secret(3, None, None);
        let end = Some("2026-12-31T12:00:00.000Z");
        for (old, overlaps, expected) in [
            (vec![secret(2, end, None)], true, "the old secrets end at the latest on 2026-12-31 12:00 UTC"),
            (vec![secret(2, end, None)], false, "all old secrets are refused"),
            (vec![], true, "all old secrets are refused"),
        ] {
            let text = rotated(&change(Some("ptl_x"), [old, vec![new.clone()]].concat()), overlaps);
            assert_eq!(text, format!("the new secret of ci, shown only now:\nptl_x\nit never expires; {expected}"));
        }

        let text = rotated(&change(Some("ptl_x"), vec![secret(3, end, None)]), false);
        assert!(text.contains("\nit expires on 2026-12-31 12:00 UTC; "), "{text}");
    }

    #[test]
    fn a_revocation_says_which_nodes_may_not_know_of_it() {
        let (unconfirmed, done) = (vec!["us-1".to_owned()], change(None, Vec::new()));
        let cut_off = PrincipalChange { pending: true, unconfirmed: unconfirmed.clone(), ..done.clone() };
        let late = PrincipalChange { unconfirmed, ..done.clone() };
        for (change, words) in [
            (done, "all secrets of ci are refused everywhere"),
            (late, "all secrets of ci are refused\nnot confirmed by us-1, which may still accept them"),
            (cut_off, "as soon as the cluster has a leader\nnot confirmed by us-1"),
        ] {
            let text = revoked(&change, "all secrets of ci");
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn the_list_shows_roles_ends_and_the_last_use() {
        let grant = |role: Role, prefix: &str| GrantReport {
            prefix: prefix.to_owned(),
            principal: "ci".to_owned(),
            role: role.into(),
            ends_at: None,
            granted_by: "alice".to_owned(),
            granted_at: String::new(),
        };
        let grants = [grant(Role::Writer, "team/app"), grant(Role::Reader, "pub")];
        let end = Some("2026-12-31T12:00:00.000Z");
        let secrets = vec![secret(1, end, Some("2026-12-24")), secret(2, None, Some("2026-12-20"))];
        let disabled = PrincipalReport { enabled: false, ..principal(PrincipalKind::Robot, "old", Vec::new()) };
        let robots = [principal(PrincipalKind::Robot, "ci", secrets), disabled];
        let text = list(PrincipalKind::Robot, &robots, &grants);
        let rows: Vec<&str> = text.lines().collect();
        for word in ["writer of team/app, reader of pub", " 2 ", "2026-12-31 12:00 UTC", "2026-12-24"] {
            assert!(rows[1].contains(word), "{text}");
        }
        assert!(rows[2].contains("old (disabled)"), "{text}");
        assert!(list(PrincipalKind::User, &[], &[]).contains("`portolan user add NAME`"));
    }
}
