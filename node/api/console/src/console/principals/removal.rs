//! The pages before a user, robot or group is removed, and before secrets are revoked. They list what goes.

use super::credentials::secrets_table;
use super::forms::{FormOutcome, changed};
use super::grants::grants_table;
use super::kinds::{REMOVE, REVOKE, address, name, read_with_roles};
use super::rights::ManagedAccess;
use super::{details, list};
use crate::console::call::PageCall;
use crate::console::client::non_empty;
use crate::console::frame::ConsolePage;
use crate::console::parts::{form, hidden, remove as remove_button, section};
use crate::console::refusal::PageRefusal;
use crate::console::serve::PageResult;
use maud::{Html, html};
use portolan_api::endpoints::principals::{PrincipalEndpoints, REVOKE_SECRETS};
use portolan_registry::{PrincipalChange, PrincipalKind};
use std::sync::Arc;

/// `GET /ui/users/NAME/remove`.
pub(crate) async fn show(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    Ok(removal(&call, kind, &FormOutcome::default()).await?.into())
}

/// `POST /ui/users/NAME/remove`.
pub(crate) async fn remove(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    let name = name(&call, kind, REMOVE);
    match call.api.call(&PrincipalEndpoints::of(kind).remove, &[("name", &name)]).await {
        Ok(change) => {
            let text = html! { p { "Removed " (name) ". A new " (kind.name()) " with this name inherits nothing." } };
            let outcome = FormOutcome::of(&call, Ok(changed(&text, &change.unconfirmed)))?;
            Ok(list::page(&call, kind, &outcome).await?.into())
        }
        Err(refusal) => Ok(removal(&call, kind, &FormOutcome::of(&call, Err(refusal))?).await?.into()),
    }
}

async fn removal(call: &PageCall, kind: PrincipalKind, outcome: &FormOutcome) -> Result<ConsolePage, PageRefusal> {
    let name = name(call, kind, REMOVE);
    let (report, roles) = read_with_roles(call, kind, &name).await?;
    let managed = ManagedAccess::of(call).await;
    let now_ms = call.registry.calendar_ms();
    let here = address(kind, &name);
    let content = html! {
        p { "This cannot be undone. To keep the roles for later, disable " (name) " instead." }
        @if !report.secrets.is_empty() { (section("Secrets that end", &secrets_table(&report.secrets, None, now_ms))) }
        (section("Roles that end", &grants_table(&roles.grants, &managed, now_ms)))
        @if roles.next.is_some() { p { "There are more." } }
        @if managed.may_change(report.home.as_deref()) {
            (form(&format!("{here}{REMOVE}"), &remove_button(&format!("Remove {name}"))))
        }
        p { a href=(here) { "Back to " (name) } }
    };
    Ok(outcome.page(&format!("Remove {name}"), &content))
}

/// `GET /ui/users/NAME/revoke[?number=]`. Without a number, all secrets.
pub(crate) async fn show_secrets(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    let (name, number) = (name(&call, kind, REVOKE), call.query.get("number").unwrap_or_default());
    let mut report = call.api.call(&PrincipalEndpoints::of(kind).read, &[("name", &name)]).await?;
    report.secrets.retain(|secret| number.is_empty() || secret.number.to_string() == number);
    let (here, managed) = (address(kind, &name), ManagedAccess::of(&call).await);
    let content = html! {
        p { "After a revocation, they are refused immediately, and so are all tokens that they were exchanged for." }
        (secrets_table(&report.secrets, None, call.registry.calendar_ms()))
        @if !report.secrets.is_empty() && managed.may_revoke_secrets(&call, &report) {
            (form(&format!("{here}{REVOKE}"), &html! {
                (hidden("number", number))
                (remove_button(if number.is_empty() { "Revoke all secrets" } else { "Revoke the secret" }))
            }))
        }
        p { a href=(here) { "Back to " (name) } }
    };
    Ok(ConsolePage::new(format!("Revoke secrets of {name}"), content).into())
}

/// `POST /ui/users/NAME/revoke`.
pub(crate) async fn revoke(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    let (name, number) = (name(&call, kind, REVOKE), call.form.get("number").unwrap_or_default());
    let mut parameters = vec![("principal", name.as_str())];
    parameters.extend(non_empty(&[("number", number)]));
    let revoked = call.api.call(&REVOKE_SECRETS, &parameters).await;
    let outcome = FormOutcome::of(&call, revoked.map(|change| revocation(&change)))?;
    Ok(details::page(&call, kind, &name, &outcome).await?.into())
}

/// What a revocation has done, also without a leader.
fn revocation(change: &PrincipalChange) -> Html {
    if !change.pending {
        return changed(&html! { p { "The revoked secrets are refused." } }, &change.unconfirmed);
    }
    let text = html! {
        p {
            "This node refuses the revoked secrets. It informs the cluster as soon as there is a leader. Until then, "
            "revoke them at the other nodes, too."
        }
    };
    changed(&text, &change.unconfirmed)
}
