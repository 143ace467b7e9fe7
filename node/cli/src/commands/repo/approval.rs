//! What both halves of `portolan repo set` do around their write: they ask before a protection ends, and start again
//! after a concurrent change.

use crate::client::ClientError;
use crate::commands::terminal::require_confirmation;
use portolan_meta::policy::Regions;
use portolan_process::error::CommandError;
use portolan_registry::SettingsChange;
use portolan_registry::protections::EndedProtection;

/// In each round one of the concurrent commands succeeds, so this many may run together.
const ATTEMPTS: usize = 16;

/// Asks the user, if a change ends inherited protections.
pub(super) fn confirm_ends(ended: &[EndedProtection]) -> Result<(), CommandError> {
    if ended.is_empty() {
        return Ok(());
    }

    for protection in ended {
        eprintln!("this ends an inherited protection: {protection}");
    }
    require_confirmation("Make this change?")
}

/// Also asks if a list in `--regions` replaces the prefix's own `--never-outside`: unlike `--regions all`, it does not
/// look like the end of a restriction.
pub(super) fn confirm_placement(change: &SettingsChange) -> Result<(), CommandError> {
    let was_restricted = matches!(change.before.regions, Some(Regions::NeverOutside(_)));
    if was_restricted && matches!(change.settings.regions, Some(Regions::Only(_))) {
        eprintln!(
            "--regions ends the --never-outside of {}, so any region may cache its blobs",
            change.prefix.as_argument()
        );
        if change.ended_protections.is_empty() {
            return require_confirmation("Make this change?");
        }
    }
    confirm_ends(&change.ended_protections)
}

/// Repeats a change that reads the settings and writes them back, while other clients change them in between.
pub(super) async fn repeat_if_outdated<T, F>(change: impl Fn() -> F) -> Result<T, CommandError>
where
    F: Future<Output = Result<T, CommandError>>,
{
    for _ in 1..ATTEMPTS {
        match change().await {
            Err(CommandError::Client(ClientError::Refused { status: 412, .. })) => {}
            result => return result,
        }
    }
    change().await
}
