//! Secrets of users and robots, as several pages show them.

use super::forms::{FormOutcome, changed, duration, invalid, warned};
use crate::console::address::with_query;
use crate::console::call::PageCall;
use crate::console::client::ApiClient;
use crate::console::frame::ConsolePage;
use crate::console::parts::{Tone, command, field, mark, notice, table};
use crate::console::refusal::PageRefusal;
use crate::console::times::time;
use maud::{Html, html};
use portolan_api::endpoints::principals::CREATE_SECRET;
use portolan_registry::{Lifetime, PrincipalChange, PrincipalReport, SecretReport, SecretRequest, SourceNetwork};

/// Whether the credentials and the roles count.
pub(crate) fn state(report: &PrincipalReport) -> Html {
    if report.enabled { mark(Tone::Good, "enabled") } else { mark(Tone::Idle, "disabled") }
}

/// How a user or robot can sign in.
pub(crate) fn ways_to_sign_in(report: &PrincipalReport) -> String {
    let secrets = match report.secrets.len() {
        0 => None,
        1 => Some("1 secret".to_owned()),
        count => Some(format!("{count} secrets")),
    };
    let password = report.has_password.then(|| "password".to_owned());
    let certificate = report.certificate.as_ref().map(|name| format!("certificate of {name}"));
    let identities = report.identities.iter().map(|identity| format!("identity token of {}", identity.provider));
    let known = [password, report.provider.clone(), secrets, certificate].into_iter().flatten();
    let ways: Vec<String> = known.chain(identities).collect();
    if ways.is_empty() { "nothing yet".to_owned() } else { ways.join(", ") }
}

/// Secrets with their ends and last uses. `revocation`: the address of the page that revokes them, if the person may do
/// that.
pub(crate) fn secrets_table(secrets: &[SecretReport], revocation: Option<&str>, now_ms: u64) -> Html {
    if secrets.is_empty() {
        return html! { p { "There are no secrets." } };
    }
    let row = |secret: &SecretReport| {
        let number = secret.number.to_string();
        let ends = secret.ends_at.as_ref().map_or_else(|| html! { "never" }, |at| time(at, now_ms));
        let mut cells = vec![
            html! { "Secret " (number) },
            html! { (if secret.label.is_empty() { "–" } else { secret.label.as_str() }) },
            ends,
            html! { (if secret.networks.is_empty() { "everywhere".to_owned() } else { secret.networks.join(", ") }) },
            html! { (secret.last_used_on.as_deref().unwrap_or("never")) },
        ];
        cells.extend(revocation.map(|address| {
            let address = with_query(address, &[("number", number.as_str())]);
            html! { a href=(address) aria-label={ "Revoke secret " (number) } { "Revoke" } }
        }));
        cells
    };
    let columns = ["Secret", "Purpose", "Ends", "Works from", "Last used", "Change"];
    let shown = if revocation.is_some() { &columns[..] } else { &columns[..5] };
    html! {
        (table("Secrets", shown, &secrets.iter().map(row).collect::<Vec<_>>()))
        @if let Some(address) = revocation.filter(|_| secrets.len() > 1) {
            p { a href=(address) { "Revoke all secrets" } }
        }
    }
}

/// The fields for a new secret. It may replace the others of its owner.
pub(crate) fn secret_fields(call: &PageCall, outcome: &FormOutcome, others: &[SecretReport]) -> Html {
    html! {
        (field("Purpose", "label", outcome.value(call, "label"), "Such as laptop, or nightly build."))
        (lifetime_field(call, outcome))
        (networks_field(call, outcome, others.last()))
        @if !others.is_empty() {
            (field("The other secrets end after", "overlap", outcome.value(call, "overlap"),
                "Such as 7d. Empty: they do not change."))
        }
    }
}

/// The field for the end of a secret or a role.
pub(crate) fn lifetime_field(call: &PageCall, outcome: &FormOutcome) -> Html {
    let hint = "Such as 12h, 90d or none. Empty: as for the role or secret that this replaces, otherwise none.";
    field("Ends after", "ttl", outcome.value(call, "ttl"), hint)
}

/// The field for the networks of a secret. It begins with those of the newest secret, which the new one may replace.
pub(crate) fn networks_field(call: &PageCall, outcome: &FormOutcome, newest: Option<&SecretReport>) -> Html {
    let known = newest.map(|secret| secret.networks.join(", ")).unwrap_or_default();
    let networks = outcome.entered(call, "networks").unwrap_or(&known);
    let hint = "Networks such as 10.0.0.0/8, with commas. Empty: it works everywhere, but a robot whose secrets are \
                revoked keeps their networks.";
    field("Works from", "networks", networks, hint)
}

/// The networks in that field.
pub(crate) fn networks(call: &PageCall) -> Result<Vec<SourceNetwork>, PageRefusal> {
    let entered = call.form.get("networks").unwrap_or_default().split(|c: char| c == ',' || c.is_whitespace());
    let networks = entered.filter(|text| !text.is_empty()).map(str::parse::<SourceNetwork>);
    networks.collect::<Result<Vec<_>, _>>().map_err(|error| invalid(format!("Works from: {error}")))
}

/// The lifetime in that field.
pub(crate) fn lifetime(call: &PageCall) -> Result<Lifetime, PageRefusal> {
    if call.entered("ttl") == "none" {
        return Ok(Lifetime::Unlimited);
    }
    Ok(duration(call, "ttl", "Ends after")?.map_or(Lifetime::Omitted, Lifetime::Millis))
}

/// Creates the secret that a form describes. `principal`: its owner, unless that is the person.
pub(crate) async fn create_secret(
    call: &PageCall,
    api: &ApiClient,
    principal: Option<&str>,
) -> Result<PrincipalChange, PageRefusal> {
    // Without other secrets, the form could not show the networks that a robot keeps.
    let has_others = call.form.get("overlap").is_some();
    let wanted = SecretRequest {
        principal: principal.map(str::to_owned),
        label: call.form.get("label").unwrap_or_default().trim().to_owned(),
        ttl_ms: lifetime(call)?,
        overlap_ms: duration(call, "overlap", "The other secrets end after")?,
        networks: Some(networks(call)?).filter(|networks| has_others || !networks.is_empty()),
    };
    api.call(&CREATE_SECRET, &[]).body(&wanted).await
}

/// The text of a new secret.
pub(crate) fn shown_once(secret: &str) -> Html {
    html! {
        (notice(Tone::Warning, &html! { p { strong { "Copy it now. " } "No page shows it again." } }))
        (command(secret))
    }
}

/// The only page with the text of a new secret. `back`: the address of its owner. `note`: what else the form has done.
pub(crate) fn new_secret(call: &PageCall, change: &PrincipalChange, back: &str, note: &Html) -> ConsolePage {
    let name = &change.name;
    let secret = change.secret.as_deref().unwrap_or_default();
    let kubectl = format!(
        "kubectl create secret docker-registry portolan --docker-server={} --docker-username={name} \
         --docker-password={secret}",
        call.host()
    );
    let content = html! {
        (changed(&html! { p { "The secret works now." } }, &change.unconfirmed))
        (warned(&change.warnings))
        (note)
        (shown_once(secret))
        p { "Sign in with this command. It asks for a password, which is the secret:" }
        (command(&format!("docker login {} -u {name}", call.host())))
        p { "For pulls in Kubernetes, create a secret, and name it in " code { "imagePullSecrets" } ":" }
        (command(&kubectl))
        p { a href=(back) { "Back to " (name) } }
    };
    ConsolePage::new(format!("New secret of {name}"), content).secret()
}

#[cfg(test)]
mod tests {
    use super::{SecretReport, secrets_table};

    fn secret(number: u32, label: &str) -> SecretReport {
        let created_at = "2025-11-21T11:20:31.999Z".to_owned();
        let (label, networks) = (label.to_owned(), vec![format!("10.0.{number}.0/24")]);
        SecretReport { number, label, created_at, ends_at: None, networks, last_used_on: None }
    }

    #[test]
    fn a_label_cannot_change_the_page_and_secrets_can_be_revoked_one_by_one() {
        let secrets = [secret(1, "<script>alert(1)</script>"), secret(2, "")];
        let html = secrets_table(&secrets, Some("/ui/users/alice/revoke"), 0).into_string();
        assert!(html.contains("&lt;script&gt;") && !html.contains("<script"), "{html}");
        assert!(html.contains("href=\"/ui/users/alice/revoke?number=2\"") && html.contains("Revoke all"), "{html}");
        let html = secrets_table(&secrets, None, 0).into_string();
        assert!(!html.contains("Revoke") && !html.contains("Change") && html.contains("10.0.2.0/24"), "{html}");
    }
}
