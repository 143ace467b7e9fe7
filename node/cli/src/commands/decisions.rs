//! Lists of protective decisions, for `portolan restore` and `portolan cluster recover`.

use super::formatting::minute;
use portolan_registry::DecisionReport;

/// Number of decisions that are printed, besides those with a problem. The JSON has all.
const MAX_LISTED: usize = 100;

/// A heading, and a line for each decision.
pub fn render_decisions<'a>(heading: &str, decisions: impl IntoIterator<Item = &'a DecisionReport>) -> String {
    let (mut text, mut more) = (heading.to_owned(), 0);
    // A job may hold thousands of images, which must not hide a revocation.
    let (many, few): (Vec<_>, Vec<_>) = decisions.into_iter().partition(|decision| decision.text.contains("@sha"));
    for (position, decision) in few.into_iter().chain(many).enumerate() {
        let problem = decision.problem.as_ref().map_or_else(String::new, |problem| format!(": {problem}"));
        if position < MAX_LISTED || !problem.is_empty() {
            text.push_str(&format!("\n  {}  {}{problem}", minute(&decision.at), decision.text));
        } else {
            more += 1;
        }
    }
    if more > 0 { format!("{text}\n  and {more} more; --json lists them") } else { text }
}

/// The access mode of older data, and what it may lack.
pub fn describe_loss(mode: &str, since: &str) -> String {
    let meaning = if mode == "enforce" { "" } else { ": every client may push, pull and delete" };
    format!(
        "The access mode is {mode}{meaning}. Revocations, purges and other protective decisions since {since} may be \
         undone; make them again. This includes changes of signers, gates and quarantines."
    )
}
