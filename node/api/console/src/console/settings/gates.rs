//! The signers and the gates that apply at or below a prefix.

use crate::console::call::PageCall;
use crate::console::parts::{Tone, cut, mark, prefix_name, section, table};
use crate::console::refusal::PageRefusal;
use maud::{Markup, html};
use portolan_api::endpoints::gates::{LIST_GATES, LIST_SIGNERS};
use portolan_registry::RepoPrefix;
use portolan_registry::gates::{GateReport, SignerReport};

pub(super) async fn gates(call: &PageCall, prefix: &RepoPrefix) -> Result<Markup, PageRefusal> {
    let parameters = [("prefix", prefix.as_str())];
    let (signers, gates) = futures::try_join!(
        call.api.call(&LIST_SIGNERS, &parameters).into_future(),
        call.api.call(&LIST_GATES, &parameters).into_future()
    )?;
    let signers: Vec<_> = signers.signers.iter().map(signer).collect();
    let gates: Vec<_> = gates.gates.iter().map(gate).collect();
    Ok(html! {
        @if !gates.is_empty() { (section("Gates", &table("Gates", &["Prefix", "Tags", "Requires", "Mode"], &gates))) }
        @if !signers.is_empty() { (section("Signers", &table("Signers", &["Prefix", "Name", "Trusts"], &signers))) }
    })
}

fn signer(signer: &SignerReport) -> Vec<Markup> {
    vec![html! { (prefix_name(&signer.prefix)) }, html! { (signer.name) }, html! { (cut(&signer.trust())) }]
}

fn gate(gate: &GateReport) -> Vec<Markup> {
    let mode = if gate.rehearse { mark(Tone::Idle, "only warns") } else { mark(Tone::Good, "enforced") };
    vec![
        html! { (prefix_name(&gate.prefix)) },
        html! { code { (gate.tags.as_deref().unwrap_or("*")) } },
        html! { (gate.requires()) },
        mode,
    ]
}
