//! What a form has done. The page that answers it says so, and shows the entered values again if they were refused.

use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{Tone, notice};
use crate::console::refusal::PageRefusal;
use crate::console::serve::reasons;
use http::StatusCode;
use maud::{Html, html};
use portolan_units::parse;

/// The outcome of a form. By default, there was no form.
#[derive(Debug, Default)]
pub(crate) struct FormOutcome {
    message: Html,
    refused: Option<StatusCode>,
}

impl FormOutcome {
    /// The outcome of a change by somebody who has signed in. Everybody else has to do that first. `Ok` has the message
    /// of [`changed`].
    pub(crate) fn of(call: &PageCall, result: Result<Html, PageRefusal>) -> Result<Self, PageRefusal> {
        match result {
            Ok(message) => Ok(Self { message, refused: None }),
            Err(refusal) if call.is_signed_in() => Ok(Self::refused(&refusal)),
            Err(refusal) => Err(refusal),
        }
    }

    pub(crate) fn refused(refusal: &PageRefusal) -> Self {
        Self { message: notice(Tone::Bad, &reasons(refusal)), refused: Some(refusal.status) }
    }

    /// On a page with several forms: the outcome for the one whose field `change` has this value.
    pub(crate) fn of_form(&self, call: &PageCall, change: &str) -> Self {
        Self { message: Html::default(), refused: self.refused.filter(|_| call.entered("change") == change) }
    }

    pub(crate) const fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// The value that a field begins with: after a refusal, the entered one. Never for passwords.
    pub(crate) fn value<'c>(&self, call: &'c PageCall, field: &str) -> &'c str {
        self.entered(call, field).unwrap_or_default()
    }

    /// What the person has entered in a field of a refused form; empty if they have cleared it.
    pub(crate) fn entered<'c>(&self, call: &'c PageCall, field: &str) -> Option<&'c str> {
        call.form.get(field).filter(|_| self.refused.is_some())
    }

    /// A page with the message at its top.
    pub(crate) fn page(&self, title: &str, content: &Html) -> ConsolePage {
        let page = ConsolePage::new(title, html! { (self.message) (content) });
        match self.refused {
            Some(status) => page.with_status(status),
            None => page,
        }
    }
}

/// What has changed. `unconfirmed`: the nodes that may not know it yet.
pub(crate) fn changed(text: &Html, unconfirmed: &[String]) -> Html {
    html! {
        (notice(Tone::Good, text))
        @if !unconfirmed.is_empty() {
            (notice(Tone::Warning, &html! {
                p {
                    "Not confirmed by " (unconfirmed.join(", ")) ", which may still decide by the previous state until "
                    "the next contact with the cluster."
                }
            }))
        }
    }
}

/// The warnings of the node about a change.
pub(crate) fn warned(warnings: &[String]) -> Html {
    html! { @for warning in warnings { (notice(Tone::Warning, &html! { p { (warning) } })) } }
}

/// The refusal of a value that is never valid.
pub(crate) fn invalid(reason: impl Into<String>) -> PageRefusal {
    PageRefusal::new(StatusCode::BAD_REQUEST, reason)
}

/// The trimmed text in a field that must not be empty.
pub(crate) fn required<'c>(call: &'c PageCall, field: &str, label: &str) -> Result<&'c str, PageRefusal> {
    Some(call.entered(field))
        .filter(|text| !text.is_empty())
        .ok_or_else(|| invalid(format!("{label}: fill in this field")))
}

/// The refusal of a form whose field `change` has an unknown value.
pub(crate) fn unknown_form() -> PageRefusal {
    invalid("this form is unknown; load the page again")
}

/// The duration in a field, in milliseconds. `None`: the field is empty.
pub(crate) fn duration(call: &PageCall, field: &str, label: &str) -> Result<Option<u64>, PageRefusal> {
    match call.form.get(field).unwrap_or_default().trim() {
        "" => Ok(None),
        text => parse::milliseconds(text).map(Some).map_err(|error| invalid(format!("{label}: {error}"))),
    }
}
