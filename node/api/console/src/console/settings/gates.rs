//! The signers and the gates that apply at or below a prefix.

use super::commands;
use crate::console::call::PageCall;
use crate::console::parts::{Tone, command, cut, disclosure, mark, panel, prefix_name, table};
use crate::console::refusal::PageRefusal;
use maud::{Html, html};
use portolan_api::endpoints::gates::{LIST_GATES, LIST_SIGNERS, SET_GATE, SET_SIGNER};
use portolan_registry::gates::{CacheMode, GateReport, SignerReport};
use portolan_registry::{OpenEnum, RepoPrefix};

pub(super) async fn gates(call: &PageCall, prefix: &RepoPrefix) -> Result<Html, PageRefusal> {
    let parameters = [("prefix", prefix.as_str())];
    let (signers, gates) = futures::try_join!(
        call.api.call(&LIST_SIGNERS, &parameters).into_future(),
        call.api.call(&LIST_GATES, &parameters).into_future()
    )?;
    let (signers, gates) = (signers.signers, gates.gates);
    let gate_list = html! {
        (table("Gates", &["Prefix", "Tags", "Requires", "Caches", "Mode"], &gates.iter().map(gate).collect::<Vec<_>>()))
        @if call.may_call(&SET_GATE.route, &parameters) {
            @for own in gates.iter().filter(|gate| gate.prefix == prefix.as_str()) {
                (disclosure("Change the gate", false, &command(&commands::gate(prefix, own, &signers))))
            }
        }
    };
    let signer_list = html! {
        (table("Signers", &["Prefix", "Name", "Trusts"], &signers.iter().map(signer).collect::<Vec<_>>()))
        @for own in signers.iter().filter(|signer| signer.prefix == prefix.as_str()) {
            @if call.may_call(&SET_SIGNER.route, &[("prefix", &own.prefix), ("name", &own.name)]) {
                (disclosure(&format!("Change the signer {}", own.name), false, &command(&commands::signer(own))))
            }
        }
    };
    Ok(html! {
        @if !gates.is_empty() { (panel("Gates", &gate_list)) }
        @if !signers.is_empty() { (panel("Signers", &signer_list)) }
    })
}

fn signer(signer: &SignerReport) -> Vec<Html> {
    vec![html! { (prefix_name(&signer.prefix)) }, html! { (signer.name) }, html! { (cut(&signer.trust())) }]
}

fn gate(gate: &GateReport) -> Vec<Html> {
    let mode = if gate.rehearse { mark(Tone::Idle, "only warns") } else { mark(Tone::Good, "enforced") };
    vec![
        html! { (prefix_name(&gate.prefix)) },
        html! { code { (gate.tags.as_deref().unwrap_or("*")) } },
        html! { (gate.requires()) },
        caches(gate),
        mode,
    ]
}

fn caches(gate: &GateReport) -> Html {
    html! {
        @match &gate.caches {
            None => { "not checked" }
            Some(OpenEnum::Known(CacheMode::Moves)) => { "moves of tags" }
            Some(OpenEnum::Known(CacheMode::All)) => { "moves of tags and first pulls" }
            Some(OpenEnum::Unknown(mode)) => { (cut(mode)) }
        }
        @if gate.suspended {
            " " (mark(Tone::Warning, "suspended"))
            br;
            small { "Since a restore or recovery, it refuses no first pull. Set the gate again to resume it." }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{GateReport, RepoPrefix, caches, commands};
    use serde_json::json;

    fn report(mode: &str, is_suspended: bool) -> GateReport {
        let fields = json!({ "prefix": "hub", "requirements": [], "rehearse": false, "revision": 1, "changed_by": "ann",
            "changed_at": "2026-12-24T06:20:11.042Z", "caches": mode, "min_age_ms": 259_200_000, "suspended": is_suspended });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn the_offered_command_keeps_the_mode_and_the_age() {
        let command = commands::gate(&RepoPrefix::parse("hub").unwrap(), &report("all", false), &[]);
        assert_eq!(command, "portolan gate set hub --caches all --min-age 3d");
    }

    #[test]
    fn only_a_suspended_gate_is_marked_and_an_unknown_mode_is_shown_as_text() {
        for is_suspended in [false, true] {
            assert_eq!(caches(&report("all", is_suspended)).into_string().contains("suspended"), is_suspended);
        }
        assert_eq!(caches(&report("<b>", false)).into_string(), "&lt;b&gt;");
    }
}
