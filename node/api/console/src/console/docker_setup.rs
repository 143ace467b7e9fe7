//! What a person needs before docker can use this registry: the CA of the cluster, and a login.

use super::address::{ACCOUNT, CA_FILE};
use super::call::PageCall;
use super::parts::{command, copyable, facts, section};
use super::principals::kinds::read_own;
use super::refusal::PageRefusal;
use super::serve::{PageReply, PageResult, get_page};
use super::state::ConsoleState;
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_oci::Digest;
use portolan_registry::{PrincipalReport, ProviderKind};
use std::sync::Arc;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(CA_FILE, get_page(download))
}

/// `GET /ui/ca.crt`. It needs no sign-in: a certificate is no secret, and a machine needs it before it can sign in.
async fn download(call: Arc<PageCall>) -> PageResult {
    let certificates = authorities(&call)?;
    if certificates.is_empty() {
        let reason = "the cluster has not issued the certificate of this registry; ask your platform team for its CA";
        return Err(PageRefusal::new(StatusCode::NOT_FOUND, reason));
    }

    let text: String = certificates.iter().flat_map(|pem| [pem.trim_end(), "\n"]).collect();
    Ok(PageReply::Download { name: "ca.crt", bytes: text.into() })
}

/// The certificates that clients have to trust, in PEM. During a rotation, there are two.
fn authorities(call: &PageCall) -> Result<Vec<String>, PageRefusal> {
    if !call.has_issued_certificate {
        return Ok(Vec::new());
    }

    let report = call.registry.trust.report();
    let report = report.map_err(|error| PageRefusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(report.authorities.into_iter().map(|authority| authority.certificate).collect())
}

/// The download of the CA, and where it belongs. Empty if the certificate of this node has another CA.
pub(crate) fn authority(call: &PageCall) -> Result<Html, PageRefusal> {
    let certificates = authorities(call)?;
    let fingerprints = certificates.iter().filter_map(|pem| fingerprint(pem));
    let fingerprints: Vec<_> = fingerprints.map(|text| ("SHA-256 fingerprint", copyable(&text))).collect();
    let host = call.host();

    let content = html! {
        p {
            "The cluster has issued the certificate of this registry. If docker or podman reports an unknown authority, "
            a href=(CA_FILE) { "download ca.crt" } ", and install it:"
        }
        (facts(&[
            ("docker", command(&format!("sudo install -D -m 644 ca.crt /etc/docker/certs.d/{host}/ca.crt"))),
            ("Docker Desktop", command(&format!("mkdir -p ~/.docker/certs.d/{host} && cp ca.crt ~/.docker/certs.d/{host}/"))),
            ("podman and skopeo", command(&format!("install -D -m 644 ca.crt ~/.config/containers/certs.d/{host}/ca.crt"))),
        ]))
        p { "If your browser has warned about this site, first compare the fingerprint with that of your platform team." }
        (facts(&fingerprints))
        (command("openssl x509 -in ca.crt -noout -fingerprint -sha256"))
    };
    Ok(html! { @if !certificates.is_empty() { (section("Trust this registry", &content)) } })
}

/// The SHA-256 of the first certificate in a text, as browsers and openssl show it.
fn fingerprint(pem: &str) -> Option<String> {
    let certificates = portolan_pem::certificates(pem.as_bytes()).ok()?;
    let digits = Digest::sha256_of(certificates.first()?).hex().to_ascii_uppercase();
    Some(Vec::from_iter((0..digits.len()).step_by(2).map(|at| &digits[at..at + 2])).join(":"))
}

/// Whether a person signs in at an identity provider, and so has no password for docker.
pub(crate) async fn uses_browser(call: &PageCall, person: &PrincipalReport) -> Result<bool, PageRefusal> {
    let providers = call.api.call(&READ_ACCESS, &[]).await?.providers;
    Ok(providers.iter().any(|one| one.kind == ProviderKind::Oidc && person.provider.as_ref() == Some(&one.name)))
}

/// The command with which a person signs in, and its password.
pub(crate) fn login(call: &PageCall, name: &str, uses_browser: bool) -> Html {
    html! {
        @if uses_browser {
            p { a href="/login" { "Get a sign-in token" } ", and give it as the password:" }
        } @else {
            p { "Sign in on your machine, with the same password or secret:" }
        }
        (command(&format!("docker login {} -u {name}", call.host())))
    }
}

/// The steps before the first push of the person who has signed in.
pub(crate) async fn first_steps(call: &PageCall) -> Html {
    let Some(own) = call.identity.principal() else { return html! {} };
    let uses_browser = match read_own(call, own).await {
        Ok(person) => uses_browser(call, &person).await.unwrap_or(false),
        Err(_) => false,
    };

    html! {
        @if call.has_issued_certificate {
            p { "Let docker " a href=(ACCOUNT) { "trust the CA of this registry" } "." }
        }
        (login(call, &own.name, uses_browser))
    }
}
