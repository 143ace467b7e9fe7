//! The verdicts of signatures, and quarantines. Only a verified signature is green.

use crate::console::parts::{Tone, cut, cut_after, mark, notice, section, short_digest, table, with_commands};
use crate::console::times::time;
use maud::{Html, html};
use portolan_registry::OpenEnum;
use portolan_registry::gates::{QuarantineReport, SignatureReport, SignatureState, SignaturesReport};

const ERROR_CHARS: usize = 600;

/// The mark of an image. An unsigned one has none.
pub(crate) fn state_mark(state: &OpenEnum<SignatureState>, signer: Option<&str>) -> Option<Html> {
    match (state, signer) {
        (OpenEnum::Known(SignatureState::Verified), Some(signer)) => {
            Some(mark(Tone::Good, &format!("signed by {signer}")))
        }
        (OpenEnum::Known(SignatureState::Unverified), _) => Some(mark(Tone::Idle, "signature not verified")),
        (OpenEnum::Known(SignatureState::Unknown), _) => Some(mark(Tone::Idle, "not checked")),
        _ => None,
    }
}

/// Each signature and attestation of an image, with its signer or its error.
pub(crate) fn verdicts(report: &SignaturesReport) -> Html {
    let row = |one: &SignatureReport| {
        let result = match &one.signer {
            Some(signer) => html! {
                (mark(Tone::Good, &format!("verified by {signer}")))
                @if let Some(identity) = &one.identity { " " (cut(identity)) }
            },
            None => html! {
                (mark(Tone::Idle, "not verified")) " "
                (with_commands(&cut_after(one.error.as_deref().unwrap_or_default(), ERROR_CHARS)))
            },
        };
        let content = cut(one.predicate_type.as_deref().unwrap_or("signature"));
        vec![html! { (content) }, html! { (one.format) }, short_digest(&one.manifest.to_string()), result]
    };
    let rows: Vec<_> = report.signatures.iter().map(row).collect();
    let content = html! {
        @if let Some(mark) = state_mark(&report.state, report.signer()) { p { (mark) } }
        (table("Signatures", &["Content", "Format", "Manifest", "Result"], &rows))
    };
    html! { @if !rows.is_empty() { (section("Signatures", &content)) } }
}

pub(crate) fn quarantine(report: &QuarantineReport, now_ms: u64) -> Html {
    let text = html! {
        p { strong { "This image is quarantined: " } (report.reason) }
        p { "Pulls are refused. Ordered by " (report.by) ", " (time(&report.at, now_ms)) "." }
    };
    notice(Tone::Bad, &text)
}

#[cfg(test)]
mod tests {
    use super::{SignatureReport, SignatureState, SignaturesReport, verdicts};
    use portolan_oci::Digest;

    const HOSTILE: &str = "<script>alert(1)</script>";

    #[test]
    fn only_a_verified_signature_is_green_and_its_texts_stay_text() {
        let (digest, hostile) = (Digest::sha256_of(b"x"), || Some(HOSTILE.to_owned()));
        let page = |state: SignatureState, predicate_type, signer: Option<&str>| {
            let signer = signer.map(str::to_owned);
            let (format, identity, error) = ("bundle".to_owned(), hostile(), hostile());
            let one = SignatureReport {
                manifest: digest,
                format,
                predicate_type,
                signer,
                signer_prefix: None,
                identity,
                error,
            };
            let page = verdicts(&SignaturesReport { digest, state: state.into(), signatures: vec![one] }).into_string();
            assert!(!page.contains("<script") && page.contains("&lt;script"), "{page}");
            page
        };
        assert!(page(SignatureState::Verified, None, Some("release")).contains("signed by release"));
        assert!(!page(SignatureState::Unverified, None, None).contains("mark good"));
        assert!(!page(SignatureState::Unknown, None, None).contains("mark good"));
        assert!(!page(SignatureState::Unsigned, hostile(), Some("release")).contains("signed by"));
    }
}
