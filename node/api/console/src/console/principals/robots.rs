//! The form for a new robot, which gets its first secret and its first role.

use super::credentials::{lifetime, lifetime_field, networks, networks_field, new_secret};
use super::forms::{FormOutcome, invalid};
use super::grants::grant;
use super::kinds::address;
use crate::console::address::{ROLES, with_query};
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{Tone, choice, field, notice, submit};
use crate::console::refusal::PageRefusal;
use crate::console::serve::reasons;
use maud::{Html, html};
use portolan_api::endpoints::principals::CREATE_ROBOT;
use portolan_registry::{GrantRequest, Lifetime, PrincipalKind, PrincipalRequest, RepoPrefix, Role, SecretSettings};

const ROLE_CHOICES: [(&str, &str); 3] =
    [("reader", "reader: pull"), ("writer", "writer: also push, and delete tags"), ("", "none yet")];

/// `home`: the prefix that the form suggests.
pub(crate) fn robot_fields(call: &PageCall, outcome: &FormOutcome, home: &str) -> Html {
    let hint = "A prefix such as team/app. Its maintainers manage the robot, and all of its roles are below it. Only \
                admins may leave it empty, which means all repositories.";
    // Nobody should grant a role on all repositories by leaving the form as it is.
    let role = if home.is_empty() { "" } else { "reader" };

    html! {
        (field("Name", "name", outcome.value(call, "name"), "Letters, digits and . _ - @ +"))
        (field("Repositories", "home", outcome.entered(call, "home").unwrap_or(home), hint))
        (choice("Role there", "role", &ROLE_CHOICES, outcome.entered(call, "role").unwrap_or(role)))
        (lifetime_field(call, outcome))
        (networks_field(call, outcome, None))
        (submit("Add the robot"))
    }
}

/// Creates the robot of the form, and returns the page with its secret, even if the robot could not get its role.
pub(crate) async fn create_robot(call: &PageCall) -> Result<ConsolePage, PageRefusal> {
    let home = RepoPrefix::parse(call.entered("home")).map_err(|error| invalid(error.to_string()))?;
    let role = match call.entered("role") {
        "" => None,
        "reader" => Some(Role::Reader),
        "writer" => Some(Role::Writer),
        _ => return Err(invalid("Role there: choose reader, writer or none")),
    };
    let wanted = PrincipalRequest {
        name: call.entered("name").to_owned(),
        home: Some(home.to_string()).filter(|home| !home.is_empty()),
        secret: Some(SecretSettings { label: String::new(), ttl_ms: lifetime(call)?, networks: networks(call)? }),
        ..PrincipalRequest::default()
    };
    let robot = call.api.call(&CREATE_ROBOT, &[]).body(&wanted).await?;

    let without_role = html! {
        p {
            "The robot has no role, so it can do no more than everybody. "
            a href=(with_query(ROLES, &[("principal", &robot.name), ("prefix", home.as_str())])) { "Grant it a role" }
            " after you have copied its secret."
        }
    };
    let note = match role {
        None => notice(Tone::Idle, &without_role),
        Some(role) => {
            let wanted = GrantRequest {
                prefix: home,
                principal: robot.name.clone(),
                role,
                ttl_ms: Lifetime::Omitted,
                ends_at: None,
            };
            let failed = |refusal| notice(Tone::Bad, &html! { (reasons(&refusal)) (without_role) });
            grant(call, &wanted).await.unwrap_or_else(failed)
        }
    };
    Ok(new_secret(call, &robot, &address(PrincipalKind::Robot, &robot.name), &note))
}
