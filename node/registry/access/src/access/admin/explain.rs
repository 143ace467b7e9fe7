//! Says why somebody may do something, or why not. Pure.

use super::reports::grant_reports;
use crate::access::report::{Explanation, GrantReport, Question};
use portolan_meta::access::{self, GrantEntry};
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::GRANTS_PER_PRINCIPAL;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{ExternalId, GrantPlace, GrantRow, PrincipalRow};
use portolan_meta::view::{View, ViewError};

/// `None`: the principal does not exist any more.
pub(crate) fn explain(
    view: &dyn View,
    id: PrincipalId,
    question: &Question,
    now_ms: u64,
) -> Result<Option<Explanation>, ViewError> {
    let row = access::principal(view, id)?;
    let subjects = match (&row, id) {
        (Some(row), _) => access::subjects(id, row),
        (None, PrincipalId::ANYONE) => vec![id],
        (None, PrincipalId::SIGNED_IN) => vec![id, PrincipalId::ANYONE],
        (None, _) => return Ok(None),
    };
    let (needed, target) = (question.action.needed(), RepoPrefix::from(&question.repo));
    let mut grants = Vec::new();
    for holder in &subjects {
        grants.extend(grants_on_repo(view, *holder, &target, now_ms)?);
    }
    let obstacle = row.as_ref().map(|row| obstacle(view, (id, row), now_ms)).transpose()?.flatten();
    let found = access::find_grant(view, &subjects, &target, needed, now_ms)?.filter(|_| obstacle.is_none());
    let name = &question.principal;
    let reason = match (&obstacle, &found) {
        (Some(obstacle), _) => obstacle.clone(),
        (None, Some(found)) => permitting(view, (id, name), &found.place)?,
        (None, None) => format!("{} needs {needed} on {}; {}", question.action.name(), target, held(name, &grants)),
    };
    Ok(Some(Explanation {
        allowed: found.is_some(),
        principal: name.clone(),
        action: question.action.into(),
        repo: question.repo.to_string(),
        needed: needed.into(),
        reason,
        grants,
        limited_secrets: row.as_ref().map_or_else(Vec::new, |row| limited_secrets(row, now_ms)),
    }))
}

/// The secrets that are valid, but not everywhere.
fn limited_secrets(row: &PrincipalRow, now_ms: u64) -> Vec<u32> {
    let is_valid = |until_ms: Option<u64>| until_ms.is_none_or(|until_ms| now_ms < until_ms);
    let limited = row.secrets.iter().filter(|secret| !secret.networks.is_empty() && is_valid(secret.until_ms));
    limited.map(|secret| secret.number).collect()
}

/// The roles of a principal that count on a repository.
fn grants_on_repo(
    view: &dyn View,
    holder: PrincipalId,
    target: &RepoPrefix,
    now_ms: u64,
) -> Result<Vec<GrantReport>, ViewError> {
    let mut reports = Vec::new();
    for entry in access::grants(view, Some(holder), None, GRANTS_PER_PRINCIPAL)? {
        if entry.prefix.contains(target) {
            let lasts = |until_ms: Option<u64>| until_ms.is_none_or(|until_ms| now_ms < until_ms);
            let roles = entry.row.roles.into_iter().filter(|grant| lasts(grant.until_ms)).collect();
            reports.extend(grant_reports(view, &GrantEntry { row: GrantRow { roles }, ..entry })?);
        }
    }
    Ok(reports)
}

/// Why no role of a principal counts.
fn obstacle(
    view: &dyn View,
    (id, row): (PrincipalId, &PrincipalRow),
    now_ms: u64,
) -> Result<Option<String>, ViewError> {
    if access::active_until_ms(view, (id, row), now_ms)?.is_some() {
        return Ok(None);
    }
    let name = &row.name;
    Ok(Some(match row.external.as_ref().filter(|_| row.is_enabled) {
        None => format!("{name} is disabled"),
        Some(ExternalId { provider, .. }) if access::provider(view, provider)?.is_none() => {
            format!("{name} signs in at {provider}, which is no longer an identity provider of this cluster")
        }
        Some(ExternalId { provider, .. }) => {
            format!("{provider} has not confirmed {name} for 30 days; sign in there again")
        }
    }))
}

/// For example `ci is writer of team/app`.
fn permitting(view: &dyn View, (id, name): (PrincipalId, &str), place: &GrantPlace) -> Result<String, ViewError> {
    let role = format!("is {} of {}", place.role, shown(place.prefix.as_str()));
    Ok(match place.holder {
        holder if holder == id => format!("{name} {role}"),
        PrincipalId::ANYONE => format!("everybody {role}"),
        PrincipalId::SIGNED_IN => format!("everybody who signs in {role}"),
        holder => {
            let group = access::principal_name(view, holder)?.unwrap_or_default();
            format!("{name} belongs to {group}, which {role}")
        }
    })
}

/// The roles that do not suffice, for example `ci is reader of team`.
fn held(name: &str, grants: &[GrantReport]) -> String {
    let roles: Vec<String> = grants
        .iter()
        .map(|grant| format!("{} is {} of {}", grant.principal, grant.role, shown(&grant.prefix)))
        .collect();
    if roles.is_empty() { format!("{name} has no role there") } else { roles.join(", ") }
}

fn shown(prefix: &str) -> &str {
    if prefix.is_empty() { "all repositories" } else { prefix }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::explain;
    use crate::access::report::{Question, RepoAction};
    use portolan_meta::access;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::PrincipalId;
    use portolan_meta::key::access as key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::policy::RepoPrefix;
    use portolan_meta::row::{ExternalId, GrantRow, PrincipalKind, PrincipalRow, Role, RoleGrant, SecretRow};

    const CI: PrincipalId = PrincipalId(10);
    const DEVS: PrincipalId = PrincipalId(11);
    const NOW_MS: u64 = 100;

    fn add(state: &mut MemoryState, id: PrincipalId, name: &str, groups: &[PrincipalId]) {
        let row = PrincipalRow {
            name: name.to_owned(),
            kind: PrincipalKind::User,
            is_enabled: name != "old",
            epoch: 0,
            home: None,
            password: None,
            secrets: Vec::new(),
            next_secret: 1,
            workloads: Vec::new(),
            groups: groups.iter().copied().collect(),
            external: (name == "eve").then(|| ExternalId { provider: "corp".to_owned(), subject: "7".to_owned() }),
            created_ms: 0,
            created_by: String::new(),
        };
        state.put(Family::Sys, key::principal(id), encode(&row));
        state.put(Family::Sys, key::name(name), encode(&id));
    }

    fn grant(state: &mut MemoryState, holder: PrincipalId, prefix: &str, role: Role, until_ms: Option<u64>) {
        let roles = vec![RoleGrant { role, until_ms, by: "root".to_owned(), at_ms: 1 }];
        let prefix = RepoPrefix::parse(prefix).unwrap();
        state.put(Family::Sys, key::grant(holder, &prefix), encode(&GrantRow { roles }));
    }

    #[test]
    fn valid_secrets_with_networks_are_listed() {
        let mut state = MemoryState::new();
        add(&mut state, CI, "ci", &[]);
        let secret = |number, until_ms, networks: &[&str]| {
            let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
            SecretRow { number, label: String::new(), hash: [0; 32], until_ms, networks, created_ms: 0 }
        };
        let secrets =
            vec![secret(1, Some(NOW_MS), &["10.0.0.0/8"]), secret(2, None, &["10.0.0.0/8"]), secret(3, None, &[])];
        let row = PrincipalRow { secrets, ..access::principal(&state, CI).unwrap().unwrap() };
        state.put(Family::Sys, key::principal(CI), encode(&row));
        let question = Question { principal: "ci".to_owned(), action: RepoAction::Pull, repo: "a".parse().unwrap() };
        assert_eq!(explain(&state, CI, &question, NOW_MS).unwrap().unwrap().limited_secrets, [2]);
    }

    #[test]
    fn a_sentence_names_the_role_that_decides() {
        let (mut state, old, eve) = (MemoryState::new(), PrincipalId(12), PrincipalId(13));
        add(&mut state, CI, "ci", &[DEVS]);
        add(&mut state, DEVS, "devs", &[]);
        add(&mut state, old, "old", &[]);
        add(&mut state, eve, "eve", &[]);
        grant(&mut state, CI, "team/app", Role::Writer, None);
        grant(&mut state, CI, "ended", Role::Writer, Some(NOW_MS));
        grant(&mut state, DEVS, "team", Role::Reader, None);
        grant(&mut state, old, "", Role::Admin, None);
        grant(&mut state, PrincipalId::ANYONE, "pub", Role::Reader, None);
        for (id, name, action, repo, allowed, reason) in [
            (CI, "ci", RepoAction::Push, "team/app", true, "ci is writer of team/app"),
            (CI, "ci", RepoAction::Pull, "team/web", true, "ci belongs to devs, which is reader of team"),
            (CI, "ci", RepoAction::Pull, "pub/base", true, "everybody is reader of pub"),
            (CI, "ci", RepoAction::Push, "team/web", false, "push needs writer on team/web; devs is reader of team"),
            (CI, "ci", RepoAction::Push, "ended", false, "push needs writer on ended; ci has no role there"),
            (old, "old", RepoAction::Pull, "team/app", false, "old is disabled"),
            (
                eve,
                "eve",
                RepoAction::Pull,
                "pub",
                false,
                "eve signs in at corp, which is no longer an identity provider of this cluster",
            ),
            (PrincipalId::ANYONE, "anyone", RepoAction::Pull, "pub", true, "anyone is reader of pub"),
        ] {
            let question = Question { principal: name.to_owned(), action, repo: repo.parse().unwrap() };
            let explanation = explain(&state, id, &question, NOW_MS).unwrap().unwrap();
            assert_eq!((explanation.allowed, explanation.reason.as_str()), (allowed, reason));
            assert!(explanation.needed == action.needed() && explanation.repo == repo, "{explanation:?}");
        }
        let question = Question { principal: "x".to_owned(), action: RepoAction::Pull, repo: "a".parse().unwrap() };
        assert_eq!(explain(&state, PrincipalId(99), &question, NOW_MS).unwrap(), None);
    }
}
