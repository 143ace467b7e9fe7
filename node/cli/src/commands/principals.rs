//! `portolan user`, `portolan robot` and `portolan group`.

mod changes;
mod render;
mod robot_roles;

use super::admin_api::print_result;
use super::formatting::milliseconds;
use super::import;
use super::paged_report::read_all;
use super::revocation::{require_confirmed, revoke, unconfirmed};
use super::roles::{grant_everywhere, grant_on};
use super::terminal::{Colour, paint, print_line, print_report, print_warnings};
use crate::cli::{
    CredentialArgs, GroupAddArgs, GroupCommand, GroupSetArgs, PrincipalArgs, QueryArgs, RobotAddArgs, RobotCommand,
    RobotRotateArgs, RobotSetArgs, ServerArgs, UserAddArgs, UserCommand, UserSetArgs,
};
use crate::client::{NodeClient, ReportResponse};
use crate::credentials::read_password;
use portolan_api::endpoints::principals::{
    CHANGE_ROBOT, CREATE_ROBOT, CREATE_SECRET, PrincipalEndpoints, READ_GROUP, REVOKE_SECRETS,
};
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{
    ExternalGroup, PrincipalChange, PrincipalKind, PrincipalRequest, PrincipalSettings, SecretRequest, SecretSettings,
    WorkloadIdentity,
};
pub(super) use render::revoked;
use robot_roles::RobotRoles;

/// Creates, changes, removes, lists or imports users.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn users(command: &UserCommand) -> Result<(), CommandError> {
    match command {
        UserCommand::Add(args) => add_user(args).await,
        UserCommand::Set(args) => set_user(args).await,
        UserCommand::Rm(args) => remove(PrincipalKind::User, args).await,
        UserCommand::Ls(args) => list(PrincipalKind::User, args).await,
        UserCommand::Import(args) => import::run(args).await,
    }
}

/// Creates, changes, removes or lists robots, or replaces or revokes their secrets.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn robots(command: &RobotCommand) -> Result<(), CommandError> {
    match command {
        RobotCommand::Add(args) => add_robot(args).await,
        RobotCommand::Set(args) => set_robot(args).await,
        RobotCommand::Rm(args) => remove(PrincipalKind::Robot, args).await,
        RobotCommand::Ls(args) => list(PrincipalKind::Robot, args).await,
        RobotCommand::Rotate(args) => rotate(args).await,
        RobotCommand::Revoke(args) => revoke_secrets(args).await,
    }
}

/// Creates, changes, removes, lists or shows groups.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn groups(command: &GroupCommand) -> Result<(), CommandError> {
    match command {
        GroupCommand::Add(args) => add_group(args).await,
        GroupCommand::Set(args) => set_group(args).await,
        GroupCommand::Rm(args) => remove(PrincipalKind::Group, args).await,
        GroupCommand::Ls(args) => list(PrincipalKind::Group, args).await,
        GroupCommand::Show(args) => show_group(args).await,
    }
}

async fn add_user(args: &UserAddArgs) -> Result<(), CommandError> {
    let (client, password) = sign_in_with_new_password(&args.query.server)?;
    let secret = (args.secret || password.is_none()).then(SecretSettings::default);
    let wanted = PrincipalRequest { name: args.name.clone(), password, secret, ..PrincipalRequest::default() };
    // Only this response contains the secret, so the command prints it before the grant, which can fail.
    create(&client, PrincipalKind::User, &wanted, &args.query).await?;
    let Some(role) = args.role else { return Ok(()) };
    let granted = grant_everywhere(&client, &args.name, role).await?;
    if args.query.json { Ok(()) } else { Ok(print_line(&granted)?) }
}

async fn set_user(args: &UserSetArgs) -> Result<(), CommandError> {
    let (client, password) = sign_in_with_new_password(&args.query.server)?;
    let wanted = PrincipalSettings { enabled: args.state.enabled(), password, ..PrincipalSettings::default() };
    change(&client, PrincipalKind::User, &args.name, &wanted, &args.query).await
}

/// Returns a client, and the new password for a user if the command reads one. Standard input has the password of
/// `--user` first.
fn sign_in_with_new_password(server: &ServerArgs) -> Result<(NodeClient, Option<String>), CommandError> {
    let ServerArgs { server: address, ca, credentials, token_file } = server;
    let has_new_password = credentials.password_stdin;
    let password_stdin = has_new_password && credentials.user.is_some();
    let own = CredentialArgs { password_stdin, user: credentials.user.clone() };
    let client = NodeClient::signing_in(address, ca.as_deref(), &own, token_file.as_deref())?;
    Ok((client, if has_new_password { Some(read_password()?) } else { None }))
}

async fn add_robot(args: &RobotAddArgs) -> Result<(), CommandError> {
    let RobotRoles { home, grants } = RobotRoles::of(args.home.as_ref(), &args.roles).map_err(CommandError::Usage)?;
    let client = NodeClient::from_args(&args.query.server)?;
    let wanted = PrincipalRequest {
        name: args.name.clone(),
        home: home.as_ref().map(ToString::to_string),
        certificate: args.certificate.clone(),
        secret: Some(SecretSettings {
            label: String::new(),
            ttl_ms: args.ttl.unwrap_or_default(),
            networks: args.networks.clone(),
        }),
        ..PrincipalRequest::default()
    };
    // Only this response contains the secret, so the command prints it before the grants, which can fail.
    if args.identity.is_empty() && args.certificate.is_none() {
        create(&client, PrincipalKind::Robot, &wanted, &args.query).await?;
    } else {
        let robot = create_without_secret(&client, &wanted, &args.identity).await?;
        print_result(&args.query, &robot, |robot| render::created(PrincipalKind::Robot, robot))?;
    }

    for (role, prefix) in grants {
        let granted = grant_on(&client, &args.name, role, prefix.clone()).await.inspect_err(|_| {
            let command = format!("portolan role grant {} {} {role}", prefix.as_argument(), args.name);
            eprintln!("warning: the robot exists, but lacks this role and any later one; add it with `{command}`");
        })?;
        if !args.query.json {
            print_line(&granted)?;
        }
    }
    Ok(())
}

/// Creates a robot that signs in with an identity token or a certificate.
async fn create_without_secret(
    client: &NodeClient,
    wanted: &PrincipalRequest,
    identities: &[WorkloadIdentity],
) -> Result<ReportResponse<PrincipalChange>, CommandError> {
    let wanted = PrincipalRequest { secret: Some(SecretSettings::unused()), ..wanted.clone() };
    client.call(&CREATE_ROBOT, &[]).body(&wanted).await?;
    let name = &wanted.name;
    if !identities.is_empty() {
        let settings = PrincipalSettings { identities: Some(identities.to_vec()), ..PrincipalSettings::default() };
        let change = client.call(&CHANGE_ROBOT, &[("name", name)]).body(&settings).await;
        change.map_err(|cause| CommandError::NoIdentity { name: name.clone(), cause: Box::new(cause.into()) })?;
    }
    // A node creates each robot with a secret. Nobody has seen this one, and the robot does not need it.
    Ok(client.call(&REVOKE_SECRETS, &[("principal", name)]).await?)
}

async fn set_robot(args: &RobotSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let identities = Some(args.identity.clone()).filter(|identities| !identities.is_empty());
    let wanted = PrincipalSettings { enabled: args.state.enabled(), identities, ..PrincipalSettings::default() };
    change(&client, PrincipalKind::Robot, &args.name, &wanted, &args.query).await
}

async fn rotate(args: &RobotRotateArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let wanted = SecretRequest {
        principal: Some(args.name.clone()),
        label: String::new(),
        ttl_ms: args.ttl.unwrap_or_default(),
        overlap_ms: Some(args.overlap.map_or(0, milliseconds)),
        networks: Some(args.networks.clone()).filter(|networks| !networks.is_empty()),
    };
    let change = client.call(&CREATE_SECRET, &[]).body(&wanted).await?;
    print_warnings(&change.data.warnings);
    print_result(&args.query, &change, |change| render::rotated(change, args.overlap.is_some()))?;
    require_confirmed(&change.data.unconfirmed)
}

async fn revoke_secrets(args: &PrincipalArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let change = revoke(client.call(&REVOKE_SECRETS, &[("principal", &args.name)])).await?;
    if change.data.principal.kind == PrincipalKind::User && change.data.principal.enabled {
        eprintln!("warning: the tokens of a user stay valid; `portolan user set {} --disable` revokes them", args.name);
    }
    print_result(&args.query, &change, |change| revoked(change, &format!("all secrets of {}", args.name)))?;
    require_confirmed(&change.data.unconfirmed)
}

async fn add_group(args: &GroupAddArgs) -> Result<(), CommandError> {
    let group = args.provider.clone().zip(args.group.clone());
    let group = group.map(|(provider, group)| ExternalGroup { provider, group });
    let wanted = PrincipalRequest { name: args.name.clone(), group, ..PrincipalRequest::default() };
    create(&NodeClient::from_args(&args.query.server)?, PrincipalKind::Group, &wanted, &args.query).await
}

async fn set_group(args: &GroupSetArgs) -> Result<(), CommandError> {
    let wanted = PrincipalSettings {
        add_members: args.add.clone(),
        remove_members: args.remove.clone(),
        ..PrincipalSettings::default()
    };
    change(&NodeClient::from_args(&args.query.server)?, PrincipalKind::Group, &args.name, &wanted, &args.query).await
}

async fn show_group(args: &PrincipalArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let mut group = client.call(&READ_GROUP, &[("name", &args.name)]).await?;
    let roles = read_all(&client, &LIST_ROLES, &[("principal", &args.name)]).await?.data;

    let mut json: serde_json::Value = client.parse(&group.json)?;
    json["grants"] = serde_json::json!(roles.grants);
    group.json = json.to_string();
    Ok(print_report(&group, args.query.json, |group| render::group(group, &roles.grants))?)
}

async fn create(
    client: &NodeClient,
    kind: PrincipalKind,
    wanted: &PrincipalRequest,
    args: &QueryArgs,
) -> Result<(), CommandError> {
    let change = client.call(&PrincipalEndpoints::of(kind).create, &[]).body(wanted).await?;
    print_warnings(&change.data.warnings);
    print_result(args, &change, |change| render::created(kind, change))
}

/// Changes a user, robot or group. Every node has to know that its credentials are refused.
async fn change(
    client: &NodeClient,
    kind: PrincipalKind,
    name: &str,
    wanted: &PrincipalSettings,
    args: &QueryArgs,
) -> Result<(), CommandError> {
    if *wanted == PrincipalSettings::default() {
        let example = if kind == PrincipalKind::Group { "--add NAME" } else { "--disable" };
        return Err(CommandError::Usage(UsageError::NothingToChange { example }));
    }
    let former = changes::FormerPrincipal::read(client, kind, name).await;
    let request = client.call(&PrincipalEndpoints::of(kind).change, &[("name", name)]).body(wanted);
    let change = if wanted.enabled == Some(false) { revoke(request).await? } else { request.await? };
    former.print(args, wanted, &change.data.principal)?;
    print_warnings(&change.data.warnings);
    if wanted.enabled == Some(false) {
        warn_about_created_accounts(client, name).await;
    }
    let verb = match wanted.enabled {
        Some(true) => "enabled",
        Some(false) => "disabled",
        None => "changed",
    };
    print_result(args, &change, |change| {
        let unconfirmed = unconfirmed(&change.unconfirmed, "decide by the previous state");
        format!("{verb} {kind} {}{unconfirmed}", paint(name, Colour::Strong))
    })?;

    let takes_access = wanted.enabled == Some(false)
        || wanted.password.is_some()
        || wanted.identities.is_some()
        || !wanted.remove_members.is_empty();
    if takes_access { require_confirmed(&change.data.unconfirmed) } else { Ok(()) }
}

/// A thief may have created another account with the stolen one. Lists that the caller cannot read are left out.
async fn warn_about_created_accounts(client: &NodeClient, creator: &str) {
    let mut names = Vec::new();
    for kind in [PrincipalKind::User, PrincipalKind::Robot] {
        let listed = read_all(client, &PrincipalEndpoints::of(kind).list, &[]).await;
        let accounts = listed.into_iter().flat_map(|all| all.data.principals);
        names.extend(accounts.filter(|one| one.enabled && one.created_by == creator).map(|one| one.name));
    }
    if !names.is_empty() {
        eprintln!(
            "warning: the accounts that {creator} has created stay enabled: {}; after a theft, review \
             `portolan audit --principal {creator}`",
            names.join(", ")
        );
    }
}

async fn remove(kind: PrincipalKind, args: &PrincipalArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let change = revoke(client.call(&PrincipalEndpoints::of(kind).remove, &[("name", &args.name)])).await?;
    print_result(&args.query, &change, |change| {
        let unconfirmed = unconfirmed(&change.unconfirmed, &format!("accept {}", args.name));
        format!("removed {kind} {}{unconfirmed}", paint(&args.name, Colour::Strong))
    })?;
    require_confirmed(&change.data.unconfirmed)
}

async fn list(kind: PrincipalKind, args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let principals = read_all(&client, &PrincipalEndpoints::of(kind).list, &[]).await?;
    if args.json {
        return Ok(print_line(principals.json.trim_end())?);
    }
    let grants = read_all(&client, &LIST_ROLES, &[]).await?;
    Ok(print_report(&principals, false, |report| render::list(kind, &report.principals, &grants.data.grants))?)
}

#[cfg(test)]
mod tests;
