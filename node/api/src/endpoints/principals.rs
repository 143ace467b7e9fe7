//! `/api/v1/users`, `/api/v1/robots`, `/api/v1/groups` and `/api/v1/secrets`: who may use the registry, and with which
//! secrets.

use super::shared::{ACCESS_KEPT, ACCOUNT_PATTERN, AFTER, BAD_ACCESS, DRY_RUN, ENTRIES, NO_SUCH_PRINCIPAL};
use crate::endpoint::ParameterKind::{Flag, Matching, NumberFrom, Text};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use http::Method;
use portolan_registry::{
    PrincipalChange, PrincipalKind, PrincipalReport, PrincipalRequest, PrincipalSettings, PrincipalsReport,
    SecretRequest,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[
    &LIST_USERS,
    &CREATE_USER,
    &READ_USER,
    &CHANGE_USER,
    &REMOVE_USER,
    &LIST_ROBOTS,
    &CREATE_ROBOT,
    &READ_ROBOT,
    &CHANGE_ROBOT,
    &REMOVE_ROBOT,
    &LIST_GROUPS,
    &CREATE_GROUP,
    &READ_GROUP,
    &CHANGE_GROUP,
    &REMOVE_GROUP,
    &CREATE_SECRET,
    &REVOKE_SECRETS,
];

/// The operations that users, robots and groups have in common, for clients that treat them alike.
pub struct PrincipalEndpoints {
    pub list: AdminEndpoint<PrincipalsReport>,
    pub create: AdminEndpoint<PrincipalChange, PrincipalRequest>,
    pub read: AdminEndpoint<PrincipalReport>,
    pub change: AdminEndpoint<PrincipalChange, PrincipalSettings>,
    pub remove: AdminEndpoint<PrincipalChange>,
}

impl PrincipalEndpoints {
    #[must_use]
    pub const fn of(kind: PrincipalKind) -> &'static Self {
        match kind {
            PrincipalKind::User => &Self {
                list: LIST_USERS,
                create: CREATE_USER,
                read: READ_USER,
                change: CHANGE_USER,
                remove: REMOVE_USER,
            },
            PrincipalKind::Robot => &Self {
                list: LIST_ROBOTS,
                create: CREATE_ROBOT,
                read: READ_ROBOT,
                change: CHANGE_ROBOT,
                remove: REMOVE_ROBOT,
            },
            PrincipalKind::Group => &Self {
                list: LIST_GROUPS,
                create: CREATE_GROUP,
                read: READ_GROUP,
                change: CHANGE_GROUP,
                remove: REMOVE_GROUP,
            },
        }
    }
}

pub const LIST_USERS: AdminEndpoint<PrincipalsReport> =
    AdminRoute::new(&Method::GET, "users", "listUsers", AdminRight::PRINCIPALS)
        .summary("List the users that the client may see.")
        .takes(&[ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| Box::pin(list(call, PrincipalKind::User)));

pub const CREATE_USER: AdminEndpoint<PrincipalChange, PrincipalRequest> =
    AdminRoute::new(&Method::POST, "users", "createUser", AdminRight::PRINCIPALS)
        .summary("Create a user. Only this response contains its secret.")
        .accepts("PrincipalWanted")
        .returns(&[(
            200,
            "The user is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT])
        .secret()
        .handled_by(|call, (), wanted| Box::pin(create(call, PrincipalKind::User, wanted)));

pub const READ_USER: AdminEndpoint<PrincipalReport> =
    AdminRoute::new(&Method::GET, "users/{name}", "readUser", AdminRight::PRINCIPALS)
        .summary("Get one user.")
        .takes(&[PRINCIPAL])
        .returns(&[(200, "The user, without its secrets.")])
        .refuses(&[NO_SUCH_PRINCIPAL])
        .handled_by(|call, (), ()| Box::pin(show(call, PrincipalKind::User)));

pub const CHANGE_USER: AdminEndpoint<PrincipalChange, PrincipalSettings> =
    AdminRoute::new(&Method::PUT, "users/{name}", "changeUser", AdminRight::PRINCIPALS)
        .summary("Change a user. Fields that are absent or null stay as they are.")
        .takes(&[PRINCIPAL])
        .accepts("PrincipalChangeWanted")
        .returns(&[(
            200,
            "The change is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), wanted| Box::pin(change(call, PrincipalKind::User, wanted)));

pub const REMOVE_USER: AdminEndpoint<PrincipalChange> =
    AdminRoute::new(&Method::DELETE, "users/{name}", "removeUser", AdminRight::PRINCIPALS)
        .summary("Remove a user and its roles. Its credentials are refused from then on.")
        .takes(&[PRINCIPAL, DRY_RUN])
        .returns(&[(
            200,
            "The user as it was. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| Box::pin(remove(call, PrincipalKind::User)));

pub const LIST_ROBOTS: AdminEndpoint<PrincipalsReport> =
    AdminRoute::new(&Method::GET, "robots", "listRobots", AdminRight::PRINCIPALS)
        .summary("List the robots that the client may see.")
        .takes(&[ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| Box::pin(list(call, PrincipalKind::Robot)));

pub const CREATE_ROBOT: AdminEndpoint<PrincipalChange, PrincipalRequest> =
    AdminRoute::new(&Method::POST, "robots", "createRobot", AdminRight::PRINCIPALS)
        .summary("Create a robot. Only this response contains its secret.")
        .accepts("PrincipalWanted")
        .returns(&[(
            200,
            "The robot is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT])
        .secret()
        .handled_by(|call, (), wanted| Box::pin(create(call, PrincipalKind::Robot, wanted)));

pub const READ_ROBOT: AdminEndpoint<PrincipalReport> =
    AdminRoute::new(&Method::GET, "robots/{name}", "readRobot", AdminRight::PRINCIPALS)
        .summary("Get one robot.")
        .takes(&[PRINCIPAL])
        .returns(&[(200, "The robot, without its secrets.")])
        .refuses(&[NO_SUCH_PRINCIPAL])
        .handled_by(|call, (), ()| Box::pin(show(call, PrincipalKind::Robot)));

pub const CHANGE_ROBOT: AdminEndpoint<PrincipalChange, PrincipalSettings> =
    AdminRoute::new(&Method::PUT, "robots/{name}", "changeRobot", AdminRight::PRINCIPALS)
        .summary("Change a robot. Fields that are absent or null stay as they are.")
        .takes(&[PRINCIPAL, FROM_FILE])
        .accepts("PrincipalChangeWanted")
        .returns(&[(
            200,
            "The change is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), wanted| Box::pin(change(call, PrincipalKind::Robot, wanted)));

pub const REMOVE_ROBOT: AdminEndpoint<PrincipalChange> =
    AdminRoute::new(&Method::DELETE, "robots/{name}", "removeRobot", AdminRight::PRINCIPALS)
        .summary("Remove a robot and its roles. Its credentials are refused from then on.")
        .takes(&[PRINCIPAL, DRY_RUN])
        .returns(&[(
            200,
            "The robot as it was. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| Box::pin(remove(call, PrincipalKind::Robot)));

pub const LIST_GROUPS: AdminEndpoint<PrincipalsReport> =
    AdminRoute::new(&Method::GET, "groups", "listGroups", AdminRight::PRINCIPALS)
        .summary("List the groups that the client may see.")
        .takes(&[ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| Box::pin(list(call, PrincipalKind::Group)));

pub const CREATE_GROUP: AdminEndpoint<PrincipalChange, PrincipalRequest> =
    AdminRoute::new(&Method::POST, "groups", "createGroup", AdminRight::PRINCIPALS)
        .summary("Create a group.")
        .accepts("PrincipalWanted")
        .returns(&[(
            200,
            "The group is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT])
        .secret()
        .handled_by(|call, (), wanted| Box::pin(create(call, PrincipalKind::Group, wanted)));

pub const READ_GROUP: AdminEndpoint<PrincipalReport> =
    AdminRoute::new(&Method::GET, "groups/{name}", "readGroup", AdminRight::PRINCIPALS)
        .summary("Get one group.")
        .takes(&[PRINCIPAL])
        .returns(&[(200, "The group, without its secrets.")])
        .refuses(&[NO_SUCH_PRINCIPAL])
        .handled_by(|call, (), ()| Box::pin(show(call, PrincipalKind::Group)));

pub const CHANGE_GROUP: AdminEndpoint<PrincipalChange, PrincipalSettings> =
    AdminRoute::new(&Method::PUT, "groups/{name}", "changeGroup", AdminRight::PRINCIPALS)
        .summary("Change a group. Fields that are absent or null stay as they are.")
        .takes(&[PRINCIPAL, FROM_FILE])
        .accepts("PrincipalChangeWanted")
        .returns(&[(
            200,
            "The change is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), wanted| Box::pin(change(call, PrincipalKind::Group, wanted)));

pub const REMOVE_GROUP: AdminEndpoint<PrincipalChange> =
    AdminRoute::new(&Method::DELETE, "groups/{name}", "removeGroup", AdminRight::PRINCIPALS)
        .summary("Remove a group and its roles. Its credentials are refused from then on.")
        .takes(&[PRINCIPAL, DRY_RUN])
        .returns(&[(
            200,
            "The group as it was. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| Box::pin(remove(call, PrincipalKind::Group)));

pub const CREATE_SECRET: AdminEndpoint<PrincipalChange, SecretRequest> =
    AdminRoute::new(&Method::POST, "secrets", "createSecret", AdminRight::PRINCIPALS)
        .summary("Create a secret. Only this response contains it.")
        .accepts("SecretWanted")
        .returns(&[(
            200,
            "The secret is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .secret()
        .other_methods(AdminRight::PRINCIPALS)
        .handled_by(|call, (), wanted| Box::pin(create_secret(call, wanted)));

pub const REVOKE_SECRETS: AdminEndpoint<PrincipalChange> =
    AdminRoute::new(&Method::DELETE, "secrets", "revokeSecrets", AdminRight::PRINCIPALS)
        .summary(
            "Revoke one secret, or all. Works without a leader, too: then the node refuses them immediately, and \
             informs the cluster later.",
        )
        .takes(&[REVOKE_SECRETS_PRINCIPAL, NUMBER])
        .returns(&[(
            200,
            "The secrets are refused. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let (principal, number) =
                    (call.query.get("principal"), call.query.get("number").map(number).transpose()?);
                Ok(call.registry.principals.revoke_secrets(&call.identity, principal, number).await?)
            })
        });

const FROM_FILE: ApiParameter = ApiParameter::new(
    "from_file",
    Flag,
    "true: a settings file requests the change. If it disables the account, a later file enables it by omitting that.",
);
const PRINCIPAL: ApiParameter =
    ApiParameter::new("name", Matching(ACCOUNT_PATTERN), "Name of a user, robot or group.").in_path().example("ci");
const REVOKE_SECRETS_PRINCIPAL: ApiParameter =
    ApiParameter::new("principal", Text, "Name of a user or robot. Default: the client itself.");
const NUMBER: ApiParameter = ApiParameter::new("number", NumberFrom(1), "Number of the secret. Default: all.");

async fn create_secret(call: AdminCall, wanted: SecretRequest) -> Result<PrincipalChange, ApiError> {
    let networks: Vec<String> = wanted.networks.iter().flatten().map(ToString::to_string).collect();
    let owner = wanted.principal.as_deref().map(|principal| ("principal", principal));
    let networks = networks.iter().map(|network| ("network", network.as_str()));
    call.detail.set(&owner.into_iter().chain([("label", wanted.label.as_str())]).chain(networks).collect::<Vec<_>>());
    let change = call.registry.principals.add_secret(&call.identity, &wanted).await?;
    let newest = change.principal.secrets.iter().map(|secret| secret.number).max();
    call.detail.set_affected(newest.map(|number| format!("secret:{number}")));
    Ok(change)
}

async fn list(call: AdminCall, kind: PrincipalKind) -> Result<PrincipalsReport, ApiError> {
    Ok(call.registry.principals.principals(&call.identity, kind, call.after(), call.page_size()?).await?)
}

async fn create(call: AdminCall, kind: PrincipalKind, wanted: PrincipalRequest) -> Result<PrincipalChange, ApiError> {
    call.detail.set(&[("name", &wanted.name)]);
    Ok(call.registry.principals.create(&call.identity, kind, &wanted).await?)
}

async fn show(call: AdminCall, kind: PrincipalKind) -> Result<PrincipalReport, ApiError> {
    Ok(call.registry.principals.principal(&call.identity, kind, &call.name).await?)
}

async fn change(call: AdminCall, kind: PrincipalKind, wanted: PrincipalSettings) -> Result<PrincipalChange, ApiError> {
    call.detail.set(&changed_fields(&wanted));
    Ok(call.registry.principals.change(&call.identity, kind, &call.name, &wanted, call.flag("from_file")?).await?)
}

async fn remove(call: AdminCall, kind: PrincipalKind) -> Result<PrincipalChange, ApiError> {
    Ok(call.registry.principals.remove(&call.identity, kind, &call.name, call.is_dry_run()?).await?)
}

/// The changes, for the audit log. A new password is only mentioned.
fn changed_fields(wanted: &PrincipalSettings) -> Vec<(&str, &str)> {
    let PrincipalSettings { enabled, password, identities, add_members, remove_members } = wanted;
    let enabled = enabled.map(|enabled| ("enabled", if enabled { "true" } else { "false" }));
    let password = password.as_ref().map(|_| ("password", "new"));
    let identities = identities.iter().flatten().map(|identity| ("identity", identity.provider.as_str()));
    let added = add_members.iter().map(|name| ("add", name.as_str()));
    let removed = remove_members.iter().map(|name| ("remove", name.as_str()));
    enabled.into_iter().chain(password).chain(identities).chain(added).chain(removed).collect()
}

fn number(text: &str) -> Result<u32, ApiError> {
    let invalid = |_| ApiError::Query { key: "number", reason: "must be the number of a secret, such as 3".to_owned() };
    text.parse().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::changed_fields;
    use portolan_registry::PrincipalSettings;

    #[test]
    fn the_audit_log_gets_all_changes_but_no_password() {
        let wanted = PrincipalSettings {
            enabled: Some(false),
            password: Some("s3cret".to_owned()),
            identities: None,
            add_members: vec!["alice".to_owned()],
            remove_members: vec!["bob".to_owned()],
        };
        let expected = [("enabled", "false"), ("password", "new"), ("add", "alice"), ("remove", "bob")];
        assert_eq!(changed_fields(&wanted), expected);
        assert!(changed_fields(&PrincipalSettings::default()).is_empty());
    }
}
