//! The home and the roles of a new robot. A mistake must show before the robot exists, because its home cannot change.

use portolan_process::error::UsageError;
use portolan_registry::{RepoPrefix, Role};

#[derive(Debug)]
pub(super) struct RobotRoles {
    pub(super) home: Option<RepoPrefix>,
    pub(super) grants: Vec<(Role, RepoPrefix)>,
}

impl RobotRoles {
    pub(super) fn of(home: Option<&RepoPrefix>, roles: &[(Role, Option<RepoPrefix>)]) -> Result<Self, UsageError> {
        // A maintainer can only create a robot that has a home.
        let home = match (home, roles) {
            (None, [(_, Some(only))]) if !only.as_str().is_empty() => Some(only),
            _ => home,
        };

        let place = |(role, prefix): &(Role, Option<RepoPrefix>)| {
            let place = prefix.as_ref().or(home).cloned();
            let reason = match &place {
                None if role.is_of_cluster() => return Ok((*role, RepoPrefix::default())),
                None => format!("give its prefix, as in {role}:shop, or {role}:/ for all repositories"),
                Some(place) if role.is_of_cluster() && !place.as_str().is_empty() => {
                    "this role is for the whole cluster; leave out the prefix and --home".to_owned()
                }
                Some(place) => match home.filter(|home| !home.contains(place)) {
                    Some(home) => format!("{} is not below the home {home}", place.as_argument()),
                    None => return Ok((*role, place.clone())),
                },
            };
            Err(UsageError::RobotRole { role: role.name(), reason })
        };
        Ok(Self { grants: roles.iter().map(place).collect::<Result<_, _>>()?, home: home.cloned() })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RepoPrefix, RobotRoles, Role};

    fn check(home: Option<&str>, roles: &[(Role, Option<&str>)], expected: &str) {
        let parse = |text: &str| RepoPrefix::parse(text).unwrap();
        let roles: Vec<_> = roles.iter().map(|(role, prefix)| (*role, prefix.map(parse))).collect();

        let text = match RobotRoles::of(home.map(parse).as_ref(), &roles) {
            Ok(RobotRoles { home, grants }) => {
                let grants: Vec<String> = grants.iter().map(|(role, prefix)| format!("{role}:{prefix}")).collect();
                format!("home {}, {}", home.as_ref().map_or("none", RepoPrefix::as_str), grants.join(" "))
            }
            Err(error) => error.to_string(),
        };
        assert_eq!(text, expected);
    }

    #[test]
    fn a_home_and_a_single_role_give_each_other_their_prefix() {
        check(None, &[(Role::Writer, Some("shop"))], "home shop, writer:shop");
        check(
            Some("shop"),
            &[(Role::Reader, None), (Role::Writer, Some("shop/a"))],
            "home shop, reader:shop writer:shop/a",
        );
        check(None, &[(Role::Reader, Some("a")), (Role::Writer, Some("b"))], "home none, reader:a writer:b");
        check(None, &[(Role::Reader, Some(""))], "home none, reader:");
        check(None, &[(Role::Auditor, None)], "home none, auditor:");
    }

    #[test]
    fn a_role_never_covers_all_repositories_by_omission() {
        let advice = "--role writer: give its prefix, as in writer:shop, or writer:/ for all repositories";
        check(None, &[(Role::Writer, None)], advice);
        check(Some("shop"), &[(Role::Reader, Some("lab"))], "--role reader: lab is not below the home shop");
        let advice = "--role admin: this role is for the whole cluster; leave out the prefix and --home";
        check(Some("shop"), &[(Role::Admin, None)], advice);
    }
}
