//! The sabotage that is selected for this process.

use crate::safeguard::{Sabotage, UnknownSabotage};
use std::ffi::OsStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Environment variable with the name of a [`Sabotage`].
pub const VARIABLE: &str = "PORTOLAN_SABOTAGE";

/// Whether this process may lose a safeguard.
static ARMED: AtomicBool = AtomicBool::new(false);

/// Lets the environment remove a safeguard from this process. Only `portolan-sabotaged` calls this.
pub fn arm() {
    ARMED.store(true, Ordering::Relaxed);
}

/// Whether this process may lose a safeguard.
#[must_use]
pub fn is_armed() -> bool {
    ARMED.load(Ordering::Relaxed)
}

/// Returns the sabotage that the environment selects, even if this binary does not support it.
///
/// # Errors
/// The variable is set to an unknown name.
pub fn selected() -> Result<Option<Sabotage>, UnknownSabotage> {
    parse(std::env::var_os(VARIABLE).as_deref())
}

/// Parses the value of the variable.
fn parse(value: Option<&OsStr>) -> Result<Option<Sabotage>, UnknownSabotage> {
    value.map(|name| name.to_string_lossy().parse()).transpose()
}

/// Whether this process has the given sabotage: never without [`arm`].
#[inline]
#[must_use]
pub fn is(sabotage: Sabotage) -> bool {
    is_armed() && is_selected(sabotage)
}

/// Reads the environment once. Invalid names have stopped the process at its start; see [`selected`].
#[cold]
fn is_selected(sabotage: Sabotage) -> bool {
    static SELECTED: OnceLock<Option<Sabotage>> = OnceLock::new();
    *SELECTED.get_or_init(|| selected().ok().flatten()) == Some(sabotage)
}

#[cfg(test)]
mod tests {
    use super::{Sabotage, UnknownSabotage, arm, is, parse};
    use std::ffi::OsStr;
    use strum::VariantArray;

    #[test]
    fn the_variable_selects_at_most_one_known_sabotage() {
        assert_eq!(parse(None), Ok(None));
        for &sabotage in Sabotage::VARIANTS {
            assert_eq!(parse(Some(OsStr::new(sabotage.name()))), Ok(Some(sabotage)));
        }
        for given in ["", "none", "skip-fsync,serve-rot"] {
            assert_eq!(parse(Some(OsStr::new(given))), Err(UnknownSabotage { given: given.to_owned() }));
        }
    }

    /// A process reads the variable only once. So this test starts itself again for each sabotage, and the new process
    /// checks the result of `is`.
    #[test]
    fn only_an_armed_process_has_the_selected_sabotage() {
        const EXPECTED: &str = "PORTOLAN_SABOTAGE_EXPECTED";
        let active = || {
            Sabotage::VARIANTS
                .iter()
                .copied()
                .filter(|sabotage| is(*sabotage))
                .map(Sabotage::name)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(active(), "", "nothing is armed yet");
        if let Some(expected) = std::env::var_os(EXPECTED) {
            arm();
            assert_eq!(active(), expected.to_string_lossy());
            return;
        }
        let name = std::thread::current().name().expect("tests have names").to_owned();
        for selected in Sabotage::VARIANTS.iter().copied().map(Some).chain([None]) {
            let mut child = std::process::Command::new(std::env::current_exe().expect("the path of the test binary"));
            child.args(["--exact", &name]).env_remove(super::VARIABLE);
            child.env(EXPECTED, selected.map_or("", Sabotage::name));
            child.envs(selected.map(|sabotage| (super::VARIABLE, sabotage.name())));
            let output = child.output().expect("the test binary starts");
            assert!(output.status.success(), "{selected:?}: {}", String::from_utf8_lossy(&output.stdout));
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{selected:?}: no test ran");
        }
    }
}
